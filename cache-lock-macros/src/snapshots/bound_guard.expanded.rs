async fn sell(item_id: u64) -> Result<(), SaleError> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<(), SaleError>>().cache_lock_check();
    }
    let lock_cannot_leave_the_body_but_its_token_can;
    let outcome = {
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("item");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &item_id, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const {
            ::cache_lock::LockOptions::new()
                .renew(false)
                .on_lost(::cache_lock::OnLost::Finish)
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
                    (),
                    SaleError,
                > as ::cache_lock::private::ReportLockError>::report(error);
            }
        };
        let lock = &lock_cannot_leave_the_body_but_its_token_can;
        let body = async move {
            {
                #[allow(clippy::shadow_same)]
                let item_id = item_id;
                let _ = &item_id;
                let lock = lock;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<(), SaleError> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    write(item_id, lock.token()).await
                }
            }
        };
        let body = ::cache_lock::private::pin!(body);
        ::cache_lock::private::hold_to_end(
                &lock_cannot_leave_the_body_but_its_token_can,
                body,
            )
            .await
    };
    ::cache_lock::private::release(lock_cannot_leave_the_body_but_its_token_can).await;
    outcome
}
