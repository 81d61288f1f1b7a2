//! Writes a test for each body in each form of function.
//!
//! The tests are source text, since the tokens of a declarative macro would have another hygiene
//! than a user's.

mod bodies;
mod forms;

use std::{env, error::Error, fs, path::Path};

use crate::{
    bodies::BODIES,
    forms::{FORMS, Form},
};

/// `__arg1` is the name that async_trait would give to a pattern in that position.
const PARAMETERS: &str = "
    id: u32, SHARED __arg1: Answer, SHARED order: Answer, SHARED spare: Option<Tracked>,
    SHARED _: Tracked, SHARED mut count: u32, SHARED (left, right): (Tracked, Tracked),
    SHARED note: &'static str, items: Vec<u32>";

const DECLARED: &str = "
    _: u32, _: Answer, _: Answer, _: Option<Tracked>,
    _: Tracked, _: u32, _: (Tracked, Tracked),
    _: &'static str, _: Vec<u32>";

const ARGUMENTS: &str = r#"
    ID, Ok(vec![1]), Ok(vec![2]), has_spare.then(|| Tracked("spare")),
    Tracked("unnamed"), 3, (Tracked("left"), Tracked("right")),
    "note", vec![4]"#;

fn main() -> Result<(), Box<dyn Error>> {
    let mut source = String::new();
    for (name, body) in BODIES {
        let tests: String = FORMS.iter().map(|form| test(form, body)).collect();
        source += &format!("#[deny(deprecated)] mod {name} {{ {tests} }}\n");
    }

    fs::write(Path::new(&env::var("OUT_DIR")?).join("cases.rs"), source)?;
    Ok(())
}

fn test(form: &Form, body: &str) -> String {
    let Form { name, arguments, .. } = form;
    let attribute = format!(
        r#"#[cache_lock(prefix = "shape", key = "{{id}}", timeout = 0, with = locks(), {arguments})]"#
    );
    let locked = module(form, body).replace("LOCK", &attribute).replace("SHARED", "#[lock_shared]");

    let control = match form.earlier_with_same_control() {
        Some(earlier) => format!("pub use super::super::{}::control::call;", earlier.name),
        None => module(form, body).replace("LOCK", "").replace("SHARED", ""),
    };

    format!(
        "mod {name} {{
            pub mod locked {{ {locked} }}
            pub mod control {{ {control} }}
        }}

        #[test]
        fn {name}() {{
            crate::compare::compare({name}::locked::call, {name}::control::call);
        }}\n"
    )
}

/// Returns the function, and a function `call` that runs it to its end.
fn module(form: &Form, body: &str) -> String {
    let function = form.source.replace("PARAMETERS", PARAMETERS).replace("DECLARED", DECLARED);
    let receiver = if function.contains("&self") { "Service." } else { "" };
    let call = format!("{receiver}function({ARGUMENTS})");

    let (body, call) = if function.contains("async") {
        (body.to_owned(), format!("run(Box::pin({call}))"))
    } else {
        (body.replace("pause().await;", ""), call)
    };
    let function = function.replace("BODY", &body);

    format!(
        "use {{async_recursion::async_recursion, async_trait::async_trait, tracing::instrument}};
        use {{cache_lock::cache_lock, crate::effects::*}};

        {function}

        pub fn call(has_spare: bool) -> Answer {{ {call} }}"
    )
}
