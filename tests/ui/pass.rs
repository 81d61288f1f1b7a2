//! Includes every pass case as a module, so that clippy checks them and both editions run them.

macro_rules! cases {
    ($($case:ident: $path:literal,)*) => {$(
        #[path = $path]
        mod $case;

        #[test]
        fn $case() {
            $case::main();
        }
    )*};
}

cases! {
    allow: "pass/arguments/allow.rs",
    combine: "pass/arguments/combine.rs",
    crate_path: "pass/arguments/crate_path.rs",
    every_argument: "pass/arguments/every_argument.rs",
    look_alikes: "pass/arguments/look_alikes.rs",
    managers: "pass/arguments/managers.rs",
    on_drop: "pass/arguments/on_drop.rs",
    options: "pass/arguments/options.rs",
    max_waiters: "pass/arguments/max_waiters.rs",
    or_else_closures: "pass/arguments/or_else_closures.rs",
    skip_if_locked: "pass/arguments/skip_if_locked.rs",
    constants_of_the_user: "pass/body/constants_of_the_user.rs",
    diverging: "pass/body/diverging.rs",
    guard_stays: "pass/body/guard_stays.rs",
    methods_of_the_user: "pass/body/methods_of_the_user.rs",
    names: "pass/body/names.rs",
    no_implicit_prelude: "pass/body/no_implicit_prelude.rs",
    question_mark_and_return: "pass/body/question_mark_and_return.rs",
    send: "pass/body/send.rs",
    shadowed_prelude: "pass/body/shadowed_prelude.rs",
    tail_temporaries: "pass/body/tail_temporaries.rs",
    constants: "pass/key/constants.rs",
    keys: "pass/key/keys.rs",
    lock_key: "pass/key/lock_key.rs",
    method_calls: "pass/key/method_calls.rs",
    own_part: "pass/key/own_part.rs",
    templates: "pass/key/templates.rs",
    aliased_result: "pass/signature/aliased_result.rs",
    generics: "pass/signature/generics.rs",
    impl_trait: "pass/signature/impl_trait.rs",
    impl_trait_with_or_else: "pass/signature/impl_trait_with_or_else.rs",
    in_macros: "pass/signature/in_macros.rs",
    kept_attributes: "pass/signature/kept_attributes.rs",
    lifetimes: "pass/signature/lifetimes.rs",
    mut_and_unused: "pass/signature/mut_and_unused.rs",
    patterns: "pass/signature/patterns.rs",
    receivers: "pass/signature/receivers.rs",
    sync_fn: "pass/signature/sync_fn.rs",
    async_trait: "pass/traits/async_trait.rs",
    hand_boxed: "pass/traits/hand_boxed.rs",
    instrument: "pass/traits/instrument.rs",
    module_path: "pass/traits/module_path.rs",
    native_async_trait: "pass/traits/native_async_trait.rs",
    renamed_import: "pass/traits/renamed_import.rs",
    tokio_main: "pass/traits/tokio_main.rs",
}
