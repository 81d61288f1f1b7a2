//! The attribute's pass cases of all releases. Each is listed under the first release that had it.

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

#[path = "af5cf83/pass"]
mod release_af5cf83 {
    cases! {
        aliased_result: "signature/aliased_result.rs",
        async_trait: "traits/async_trait.rs",
        constants_of_the_user: "body/constants_of_the_user.rs",
        crate_path: "arguments/crate_path.rs",
        diverging: "body/diverging.rs",
        every_argument: "arguments/every_argument.rs",
        generics: "signature/generics.rs",
        hand_boxed: "traits/hand_boxed.rs",
        impl_trait: "signature/impl_trait.rs",
        in_macros: "signature/in_macros.rs",
        instrument: "traits/instrument.rs",
        kept_attributes: "signature/kept_attributes.rs",
        lifetimes: "signature/lifetimes.rs",
        lock_key: "key/lock_key.rs",
        managers: "arguments/managers.rs",
        mut_and_unused: "signature/mut_and_unused.rs",
        names: "body/names.rs",
        native_async_trait: "traits/native_async_trait.rs",
        no_implicit_prelude: "body/no_implicit_prelude.rs",
        or_else_closures: "arguments/or_else_closures.rs",
        own_part: "key/own_part.rs",
        patterns: "signature/patterns.rs",
        question_mark_and_return: "body/question_mark_and_return.rs",
        receivers: "signature/receivers.rs",
        renamed_import: "traits/renamed_import.rs",
        send: "body/send.rs",
        shadowed_prelude: "body/shadowed_prelude.rs",
        skip_if_locked: "arguments/skip_if_locked.rs",
        tail_temporaries: "body/tail_temporaries.rs",
        templates: "key/templates.rs",
        tokio_main: "traits/tokio_main.rs",
    }
}

#[path = "07581bf/pass"]
mod release_07581bf {
    cases! {
        aliased_result: "signature/aliased_result.rs",
        constants: "key/constants.rs",
        every_argument: "arguments/every_argument.rs",
        guard_stays: "body/guard_stays.rs",
        keys: "key/keys.rs",
        methods_of_the_user: "body/methods_of_the_user.rs",
        names: "body/names.rs",
        options: "arguments/options.rs",
        shadowed_prelude: "body/shadowed_prelude.rs",
        sync_fn: "signature/sync_fn.rs",
    }
}

#[path = "c7af817/pass"]
mod release_c7af817 {
    cases! {
        guard_stays: "body/guard_stays.rs",
    }
}

#[path = "7eca1ca/pass"]
mod release_7eca1ca {
    cases! {
        combine: "arguments/combine.rs",
        every_argument: "arguments/every_argument.rs",
    }
}

#[path = "8673af64/pass"]
mod release_8673af64 {
    cases! {
        on_drop: "arguments/on_drop.rs",
    }
}
