fn append(path: &str, line: String) -> Result<(), Error> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<(), Error>>().cache_lock_check();
    }
    let guard;
    let outcome = {
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("file");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &path, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const { ::cache_lock::LockOptions::new() };
        let __manager = ::cache_lock::private::manager();
        guard = match ::cache_lock::private::blocking::acquire_unfenced(
            __manager,
            key,
            options,
        ) {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return <Result<
                    (),
                    Error,
                > as ::cache_lock::private::ReportLockError>::report(error);
            }
        };
        let body = ::cache_lock::private::blocking::once(move || {
            {
                #[allow(clippy::shadow_same)]
                let path = path;
                let _ = &path;
                #[allow(clippy::shadow_same)]
                let line = line;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<(), Error> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    File::options().append(true).open(path)?.write_all(line.as_bytes())?;
                    Ok(())
                }
            }
        });
        ::cache_lock::private::blocking::hold_to_end(&guard, body)
    };
    let loss = ::cache_lock::private::blocking::release(guard);
    match ::cache_lock::private::settle(
        ::cache_lock::private::Ok(outcome),
        loss,
        |value| ::cache_lock::private::returned(value).cache_lock_is_error(),
    ) {
        ::cache_lock::private::Ok(value) => value,
        ::cache_lock::private::Err(error) => {
            <Result<(), Error> as ::cache_lock::private::ReportLockError>::report(error)
        }
    }
}
fn sell(item_id: u64, amount: u32) -> Result<(), SaleError> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<(), SaleError>>().cache_lock_check();
    }
    let lock_cannot_leave_the_body_but_its_token_can;
    let outcome = {
        let enabled: ::cache_lock::private::bool = amount > 0;
        lock_cannot_leave_the_body_but_its_token_can = if enabled {
            let key = {
                let mut key = ::cache_lock::private::KeyBuilder::new("sale");
                ::cache_lock::private::KeyBuilder::text(&mut key, ":");
                ::cache_lock::private::KeyBuilder::value(&mut key, &item_id, "");
                ::cache_lock::private::KeyBuilder::finish(&key)
            };
            let options = &const {
                ::cache_lock::LockOptions::new().on_lost(::cache_lock::OnLost::Finish)
            };
            let __manager = ::cache_lock::private::manager();
            match ::cache_lock::private::blocking::acquire(__manager, key, options) {
                ::cache_lock::private::Ok(guard) => ::cache_lock::private::Some(guard),
                ::cache_lock::private::Err(error) => {
                    return <Result<
                        (),
                        SaleError,
                    > as ::cache_lock::private::ReportLockError>::report(error);
                }
            }
        } else {
            ::cache_lock::private::None
        };
        let lock = ::cache_lock::private::borrow_guard(
            &lock_cannot_leave_the_body_but_its_token_can,
        );
        let body = ::cache_lock::private::blocking::once(move || {
            {
                #[allow(clippy::shadow_same)]
                let item_id = item_id;
                let _ = &item_id;
                #[allow(clippy::shadow_same)]
                let amount = amount;
                let _ = &amount;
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
                    write(item_id, amount, lock.map(|lock| lock.token()))
                }
            }
        });
        match &lock_cannot_leave_the_body_but_its_token_can {
            ::cache_lock::private::Some(guard) => {
                ::cache_lock::private::blocking::hold_to_end(guard, body)
            }
            ::cache_lock::private::None => body(),
        }
    };
    let released = lock_cannot_leave_the_body_but_its_token_can;
    if let ::cache_lock::private::Some(lock_cannot_leave_the_body_but_its_token_can) = released {
        ::cache_lock::private::blocking::release(
            lock_cannot_leave_the_body_but_its_token_can,
        );
    }
    outcome
}
