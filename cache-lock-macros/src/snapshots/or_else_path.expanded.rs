async fn nightly() {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<()>().cache_lock_check();
    }
    let guard;
    let outcome = {
        let key = {
            let key = ::cache_lock::private::KeyBuilder::new("cron");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const { ::cache_lock::LockOptions::new() };
        let __manager = ::cache_lock::private::manager();
        guard = match ::cache_lock::private::acquire_unfenced(__manager, key, options)
            .await
        {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return if false {
                    ::cache_lock::private::any_value()
                } else {
                    report(error)
                };
            }
        };
        let body = async move {
            {
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: () = loop {};
                    return returned;
                }
                {
                    let () = ();
                    tidy_up().await;
                }
            }
        };
        let body = ::cache_lock::private::pin!(body);
        ::cache_lock::private::hold(&guard, body).await
    };
    let loss = ::cache_lock::private::release(guard).await;
    match ::cache_lock::private::settle(
        outcome,
        loss,
        |value| ::cache_lock::private::returned(value).cache_lock_is_error(),
    ) {
        ::cache_lock::private::Ok(value) => value,
        ::cache_lock::private::Err(error) => {
            return if false { ::cache_lock::private::any_value() } else { report(error) };
        }
    }
}
