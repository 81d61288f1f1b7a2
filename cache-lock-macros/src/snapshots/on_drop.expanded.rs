async fn pay(id: u64) -> Result<i64, Error> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<i64, Error>>().cache_lock_check();
    }
    let lock_cannot_leave_the_body_but_its_token_can;
    let outcome = {
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("order");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &id, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const {
            ::cache_lock::LockOptions::new().on_drop(::cache_lock::OnDrop::Delay)
        };
        let __manager = ::cache_lock::private::manager();
        lock_cannot_leave_the_body_but_its_token_can = match ::cache_lock::private::acquire(
                __manager,
                key,
                options,
            )
            .await
        {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return <Result<
                    i64,
                    Error,
                > as ::cache_lock::private::ReportLockError>::report(error);
            }
        };
        ::cache_lock::private::finish::finish_on_drop::<
            Result<i64, Error>,
            _,
            _,
            _,
        >(
                lock_cannot_leave_the_body_but_its_token_can,
                move |lock_cannot_leave_the_body_but_its_token_can| async move {
                    {
                        let lock = &*lock_cannot_leave_the_body_but_its_token_can;
                        #[allow(clippy::shadow_same)]
                        let id = id;
                        let _ = &id;
                        let lock = lock;
                        #[allow(
                            unreachable_code,
                            clippy::diverging_sub_expression,
                            clippy::empty_loop
                        )]
                        if false {
                            let returned: Result<i64, Error> = loop {};
                            return returned;
                        }
                        {
                            let () = ();
                            charge(id, lock.token()).await
                        }
                    }
                },
                |value| ::cache_lock::private::returned(value).cache_lock_error(),
            )
            .await
    };
    match outcome {
        ::cache_lock::private::Ok(value) => value,
        ::cache_lock::private::Err(error) => {
            <Result<i64, Error> as ::cache_lock::private::ReportLockError>::report(error)
        }
    }
}
