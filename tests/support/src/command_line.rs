//! Checks that every numeric option of a command line has an upper bound.

use std::any::TypeId;
use std::time::Duration;

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

/// Lists the options of a command and its subcommands that accept the maximum of their numeric
/// type, as `command --option`. Hidden options are included.
#[must_use]
pub fn unbounded_numbers(command: &Command) -> Vec<String> {
    let own = command.get_arguments().filter_map(|argument| {
        let parser = argument.get_value_parser();
        let takes_it = takes(parser, greatest(parser)?);
        takes_it.then(|| format!("{} --{}", command.get_name(), argument.get_id()))
    });
    own.chain(command.get_subcommands().flat_map(unbounded_numbers)).collect()
}

/// Returns the maximum of the parser's type, or `None` if that type is not numeric.
fn greatest(parser: &ValueParser) -> Option<String> {
    let is = |id| parser.type_id() == id;
    Some(if is(TypeId::of::<u8>()) {
        u8::MAX.to_string()
    } else if is(TypeId::of::<u16>()) {
        u16::MAX.to_string()
    } else if is(TypeId::of::<u32>()) {
        u32::MAX.to_string()
    } else if is(TypeId::of::<u64>()) {
        u64::MAX.to_string()
    } else if is(TypeId::of::<usize>()) {
        usize::MAX.to_string()
    } else if is(TypeId::of::<i32>()) {
        i32::MAX.to_string()
    } else if is(TypeId::of::<i64>()) {
        i64::MAX.to_string()
    } else if is(TypeId::of::<f64>()) {
        f64::MAX.to_string()
    } else if is(TypeId::of::<Duration>()) {
        format!("{}s", u64::MAX)
    } else {
        return None;
    })
}

/// Whether an option with only this parser accepts the value.
fn takes(parser: &ValueParser, value: String) -> bool {
    let option = Arg::new("number").long("number").value_parser(parser.clone());
    let arguments = ["alone".to_owned(), format!("--number={value}")];
    match Command::new("alone").arg(option).try_get_matches_from(arguments) {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::ValueValidation => false,
        Err(error) => panic!("{value}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_without_bounds_are_found() {
        let option = |name: &'static str, parser: ValueParser| {
            Arg::new(name).long(name).value_parser(parser).hide(true)
        };
        let inner = Command::new("inner")
            .arg(option("float", clap::value_parser!(f64).into()))
            .arg(option("ratio", (|_: &str| Err::<f64, _>("never")).into()));
        let command = Command::new("outer")
            .arg(option("free", clap::value_parser!(u32).into()))
            .arg(option("open", clap::value_parser!(u64).range(1..).into()))
            .arg(option("bounded", clap::value_parser!(u16).range(..=9).into()))
            .arg(option("text", clap::value_parser!(String)))
            .subcommand(inner);
        assert_eq!(unbounded_numbers(&command), ["outer --free", "outer --open", "inner --float"]);
    }
}
