//! The `cl3` records of readers and permits.

use cache_lock::LockKind;
use test_support::RedisServer;

use super::{FIRST, Outcome, PROCESS, SECOND, connect, masked, store};
use crate::common::store::PATIENT;

#[tokio::test]
async fn stored_reader_admits_readers_and_no_writer() -> Outcome {
    let server = RedisServer::start();
    store(&server, "doc", &format!("cl3:r1,0, {FIRST}s0=3600000"));
    let locks = connect(&server).await;

    let holder = locks.holder("doc").await?.expect("it is held");
    assert_eq!((holder.kind, holder.count), (LockKind::Read, 1));
    assert_eq!(holder.process.as_deref(), Some(PROCESS));
    assert!(locks.try_lock("doc").await?.is_none());

    let reader = locks.try_acquire_read("doc", &PATIENT).await?.expect("readers overlap");
    reader.release().await?;
    assert!(server.cli(&["GET", "doc"]).contains(&format!(" {FIRST}s0=")));
    Ok(())
}

#[tokio::test]
async fn stored_bar_keeps_readers_out() -> Outcome {
    let server = RedisServer::start();
    store(&server, "doc", &format!("cl3:r1,3600000,{SECOND} {FIRST}s0=3600000"));
    let locks = connect(&server).await;

    // A record that could not be read would keep readers out too.
    assert_eq!(locks.holder("doc").await?.expect("it is held").kind, LockKind::Read);
    assert!(locks.try_acquire_read("doc", &PATIENT).await?.is_none());
    Ok(())
}

#[tokio::test]
async fn stored_permits_count_until_they_expire() -> Outcome {
    let server = RedisServer::start();
    // The first permit has expired.
    store(&server, "gateway", &format!("cl3:p2,0, {FIRST}s2=1000 {SECOND}s2=3605000"));
    let locks = connect(&server).await;

    let holder = locks.holder("gateway").await?.expect("it is held");
    assert_eq!((holder.kind, holder.count), (LockKind::Permit, 1));
    assert_eq!(holder.process.as_deref(), Some(PROCESS));
    assert!(locks.try_lock("gateway").await?.is_none());

    let _last = locks.try_acquire_permit("gateway", 2, &PATIENT).await?.expect("one is left");
    assert!(locks.try_acquire_permit("gateway", 2, &PATIENT).await?.is_none());
    Ok(())
}

#[tokio::test]
async fn shares_are_written_as_cl3() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let _reader = locks.acquire_read("doc", &PATIENT).await?;
    let _permit = locks.acquire_permit("gateway", 8, &PATIENT).await?;

    for (key, expected_header, expected_token) in
        [("doc", "cl3:r1,0,", "cl2:MANAGER:IDs0"), ("gateway", "cl3:p1,0,", "cl2:MANAGER:IDs8")]
    {
        let record = server.cli(&["GET", key]);
        let (header, entry) = record.split_once(' ').expect("it has an entry");
        let (token, end) = entry.split_once('=').expect("the entry has an end");

        assert_eq!(header, expected_header);
        assert_eq!(masked(token), expected_token);
        assert!(end.parse::<u64>()? >= server.cli(&["PTTL", key]).parse()?, "{record}");
    }
    Ok(())
}
