async fn sell(
    db: Database,
    item: String,
    buyers: Vec<Buyer>,
) -> Result<Vec<bool>, Error> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<Vec<bool>, Error>>().cache_lock_check();
    }
    let key = {
        let mut key = ::cache_lock::private::KeyBuilder::new("stock");
        ::cache_lock::private::KeyBuilder::text(&mut key, ":");
        ::cache_lock::private::KeyBuilder::value(&mut key, &item, "");
        ::cache_lock::private::KeyBuilder::finish(&key)
    };
    let options = &const { ::cache_lock::LockOptions::new() };
    let __manager = ::cache_lock::private::manager();
    let grouping = ::cache_lock::private::combine::Grouping {
        most_items: ::cache_lock::private::combine::MOST_ITEMS,
        finishes: false,
        fleet: ::cache_lock::private::None,
    };
    let call = ::cache_lock::private::combine::combine::<
        Result<Vec<bool>, Error>,
        ::cache_lock::LockGuard,
        _,
        _,
        _,
    >(
        __manager,
        key,
        options,
        grouping,
        buyers,
        move |buyers, lock_cannot_leave_the_body_but_its_token_can| async move {
            {
                let lock = &*lock_cannot_leave_the_body_but_its_token_can;
                #[allow(clippy::shadow_same)]
                let db = db;
                #[allow(clippy::shadow_same)]
                let item = item;
                let _ = &item;
                #[allow(clippy::shadow_same)]
                let buyers = buyers;
                let lock = lock;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<Vec<bool>, Error> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    db.sell(lock.token(), &item, &buyers).await
                }
            }
        },
    );
    match call.await {
        ::cache_lock::private::Ok(value) => value,
        ::cache_lock::private::Err(error) => {
            <Result<
                Vec<bool>,
                Error,
            > as ::cache_lock::private::ReportLockError>::report(error)
        }
    }
}
