async fn cancel(
    Path((id, attempts)): Path<(u64, u32)>,
    arg1: Query<Filter>,
    arg2: Permit,
    #[cfg(feature = "audit")]
    audit: Audit,
) -> Result<impl IntoResponse, AppError> {
    let guard;
    let outcome = {
        let arg1 = arg1;
        let Query(Filter { r#type, .. }) = arg1;
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("order");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &id, ":");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &r#type, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const { ::cache_lock::LockOptions::new() };
        let __manager = ::cache_lock::private::manager();
        guard = match ::cache_lock::private::acquire_unfenced(__manager, key, options)
            .await
        {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return <Result<
                    _,
                    AppError,
                > as ::cache_lock::private::ReportLockError>::report(error);
            }
        };
        let body = async move {
            {
                #[allow(clippy::shadow_same)]
                let id = id;
                let _ = &id;
                #[allow(clippy::shadow_same)]
                let mut attempts = attempts;
                #[allow(clippy::shadow_same)]
                let r#type = r#type;
                let _ = &r#type;
                #[allow(clippy::shadow_same)]
                let arg2 = arg2;
                #[cfg(feature = "audit")]
                #[allow(clippy::shadow_same)]
                let audit = audit;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<_, AppError> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    attempts += 1;
                    orders::cancel(id, attempts).await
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
                _,
                AppError,
            > as ::cache_lock::private::ReportLockError>::report(error)
        }
    }
}
