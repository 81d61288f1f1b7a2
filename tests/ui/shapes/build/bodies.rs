//! Bodies that the attribute could mistake for the code of another macro, and some ordinary ones.

/// Each body with the name of its test.
pub(crate) const BODIES: &[(&str, &str)] = &[
    ("only_a_parameter", "order"),
    ("ends_in_a_parameter", "save(1)?; pause().await; save(2)?; order"),
    ("ends_in_a_shadowed_parameter", "pause().await; let order = save(1); order"),
    ("ends_in_a_shadowed_reference", "pause().await; let note = save(1); note"),
    ("block_ends_in_a_parameter", "let answer = { save(1)?; order }; answer"),
    ("block_shadows_the_key", "let id = { save(1)?; id }; save(id)"),
    ("block_drops_a_parameter", "let _ = { let spare = spare; spare }; save(1)"),
    ("moves_a_parameter", "let moved = spare; save(1)?; drop(moved); save(2)"),
    ("moves_a_parameter_twice", "let spare = spare; let mut spare = spare; spare.take(); save(1)"),
    ("moves_a_parameter_over_the_key", "let id = count; save(id)"),
    ("borrows_a_parameter", "let ref mut total = count; *total += 1; save(count)"),
    ("begins_with_if_let", "if let Some(_) = spare { save(1)?; } save(2)"),
    ("shadows_in_let_else", "let Some(spare) = spare else { return save(1) }; order"),
    ("begins_with_an_item", "use std::io::Error as Answer; let order = order; save(1)?; order"),
    ("imitates_the_type_hint", "if let Some(__ret) = Some(save(1)) { return __ret; } order"),
    (
        "imitates_the_type_hint_with_else",
        "if let ::core::option::Option::Some(__ret) = ::core::option::Option::None::<Answer> {
            return __ret;
        } else {
            save(1)?;
        }
        order",
    ),
    ("imitates_a_moved_pattern", "let answer = { let __arg1 = save(1); __arg1 }; answer"),
    ("extends_a_moved_pattern", "let __ret = { let __arg1 = __arg1; save(1)?; __arg1 }; __ret"),
    (
        "fails_or_ends_in_a_temporary",
        r#"drop(left); spare.ok_or(Failure::OfBody)?; save(Tracked("tail").0.len() as u32)"#,
    ),
];
