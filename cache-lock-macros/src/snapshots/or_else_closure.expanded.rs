async fn pay(account: u64, amount: Money) -> Result<Receipt, PayError> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<Receipt, PayError>>().cache_lock_check();
    }
    let guard;
    let outcome = {
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("pay");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &account, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const {
            ::cache_lock::LockOptions::new()
                .max_hold(::cache_lock::private::millis(60000))
        };
        let __manager = ::cache_lock::private::manager();
        guard = match ::cache_lock::private::acquire_unfenced(__manager, key, options)
            .await
        {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return ::cache_lock::private::or_else::<
                    Result<Receipt, PayError>,
                    _,
                >(error, |error| Err(PayError::Busy { account, error }));
            }
        };
        let body = async move {
            {
                #[allow(clippy::shadow_same)]
                let account = account;
                let _ = &account;
                #[allow(clippy::shadow_same)]
                let amount = amount;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<Receipt, PayError> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    bank::pay(account, amount).await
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
            <Result<
                Receipt,
                PayError,
            > as ::cache_lock::private::ReportLostLock>::report(error)
        }
    }
}
