//! The completions and man pages that packages ship with the command.

use std::process::Command;

use test_support::{Output, Running};

fn run(arguments: &[&str]) -> Output {
    Running::start(env!("CARGO_BIN_EXE_cache-lock"), arguments).finish()
}

#[test]
fn bash_completes_commands_and_options() {
    let script = run(&["completions", "bash"]).stdout;
    let complete = r#"
        function=$(complete -p cache-lock | sed 's/.* -F \([^ ]*\) .*/\1/')
        COMP_WORDS=(cache-lock exec --on) COMP_CWORD=2
        $function cache-lock --on exec
        echo "${COMPREPLY[@]}"
    "#;
    let test = script + complete;
    let output = Command::new("bash").args(["-c", &test]).output().expect("there is bash");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "--on-lost\n");
}

#[test]
fn each_command_has_a_man_page() {
    let page = run(&["man"]).stdout;
    let commands = page.lines().filter_map(|line| line.strip_prefix(r"cache\-lock\-"));
    let commands: Vec<_> = commands.filter_map(|line| line.strip_suffix("(1)")).collect();
    assert!(commands.contains(&"exec"), "{page}");
    for command in commands {
        let page = run(&["man", command]).stdout;
        assert!(page.contains(&format!(".TH cache-lock-{command} 1")), "{page}");
    }
    assert_eq!(run(&["man", "no-such-command"]).code, Some(64));
}
