//! The forms of function that the attribute accepts.

pub(crate) struct Form {
    pub(crate) name: &'static str,
    /// The attribute's arguments that this form needs.
    pub(crate) arguments: &'static str,
    /// The words in capitals are placeholders. `LOCK` is the attribute.
    pub(crate) source: &'static str,
}

impl Form {
    /// Forms that differ only in the attribute share their control, which saves compile time.
    pub(crate) fn earlier_with_same_control(&self) -> Option<&Form> {
        let control = |form: &Form| form.source.split_whitespace().filter(|word| *word != "LOCK");

        let mut earlier = FORMS.iter().take_while(|form| form.name != self.name);
        earlier.find(|form| control(form).eq(control(self)))
    }
}

pub(crate) const FORMS: &[Form] = &[
    Form {
        name: "plain",
        arguments: "",
        source: "LOCK async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "blocking",
        arguments: "",
        source: "LOCK fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "async_trait_impl",
        arguments: "",
        source: "
            #[async_trait]
            trait Trait { async fn function(&self, DECLARED) -> Answer; }

            #[async_trait]
            impl Trait for Service {
                LOCK
                async fn function(&self, PARAMETERS) -> Answer { BODY }
            }",
    },
    Form {
        name: "async_trait_default",
        arguments: "",
        source: "
            #[async_trait]
            trait Trait { LOCK async fn function(&self, PARAMETERS) -> Answer { BODY } }

            impl Trait for Service {}",
    },
    Form {
        name: "async_trait_and_instrument_above",
        arguments: "",
        source: "
            #[async_trait]
            trait Trait { async fn function(&self, DECLARED) -> Answer; }

            #[async_trait]
            impl Trait for Service {
                #[instrument(skip_all)] LOCK
                async fn function(&self, PARAMETERS) -> Answer { BODY }
            }",
    },
    Form {
        name: "async_recursion_above",
        arguments: "",
        source: "
            #[async_recursion] LOCK
            async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "async_recursion_below",
        arguments: "",
        source: "
            LOCK #[async_recursion]
            async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "instrument_above",
        arguments: "",
        source: "
            #[instrument(skip_all)] LOCK
            async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "instrument_below",
        arguments: "",
        source: "
            LOCK #[instrument(skip_all)]
            async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "hand_boxed",
        arguments: "",
        source: "
            LOCK
            fn function(PARAMETERS) -> std::pin::Pin<Box<dyn std::future::Future<Output = Answer>>> {
                Box::pin(async move { BODY })
            }",
    },
    Form {
        name: "finish_on_drop",
        arguments: r#"on_drop = "finish""#,
        source: "LOCK async fn function(PARAMETERS) -> Answer { BODY }",
    },
    Form {
        name: "combine",
        arguments: "combine = items",
        source: "LOCK async fn function(PARAMETERS) -> Answer { BODY }",
    },
];
