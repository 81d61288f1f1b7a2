/// Puts a student into a room.
pub async fn reserve(
    db: &Database,
    room_id: &str,
    student: Student,
) -> Result<Receipt, ReserveError> {
    {
        use ::cache_lock::private::RefuseLazy as _;
        ::cache_lock::private::returns::<Result<Receipt, ReserveError>>()
            .cache_lock_check();
    }
    let guard;
    let outcome = {
        let key = {
            let mut key = ::cache_lock::private::KeyBuilder::new("room");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &room_id, ":");
            ::cache_lock::private::KeyBuilder::text(&mut key, ":");
            ::cache_lock::private::KeyBuilder::value(&mut key, &student.id, "");
            ::cache_lock::private::KeyBuilder::finish(&key)
        };
        let options = &const {
            ::cache_lock::LockOptions::new()
                .timeout(::cache_lock::private::millis(2000))
                .expire(::cache_lock::private::millis(10000))
        };
        let __manager = ::cache_lock::private::manager();
        guard = match ::cache_lock::private::acquire_unfenced(__manager, key, options)
            .await
        {
            ::cache_lock::private::Ok(guard) => guard,
            ::cache_lock::private::Err(error) => {
                return <Result<
                    Receipt,
                    ReserveError,
                > as ::cache_lock::private::ReportLockError>::report(error);
            }
        };
        let body = async move {
            {
                #[allow(clippy::shadow_same)]
                let db = db;
                #[allow(clippy::shadow_same)]
                let room_id = room_id;
                let _ = &room_id;
                #[allow(clippy::shadow_same)]
                let student = student;
                let _ = &student;
                #[allow(
                    unreachable_code,
                    clippy::diverging_sub_expression,
                    clippy::empty_loop
                )]
                if false {
                    let returned: Result<Receipt, ReserveError> = loop {};
                    return returned;
                }
                {
                    let () = ();
                    let room = db.room(room_id).await?;
                    if room.is_full() {
                        return Err(ReserveError::Full);
                    }
                    db.put(room, student).await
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
                ReserveError,
            > as ::cache_lock::private::ReportLockError>::report(error)
        }
    }
}
