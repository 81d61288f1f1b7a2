//! The label in an owner token.

use test_support::RedisServer;

use super::{Outcome, PROCESS, builder, connect, masked, store};
use crate::common::store::PATIENT;

/// It has each character that is escaped.
const LABEL: &str = "pod 7.eu:a+b=c,d~e";
const ESCAPED: &str = "~pod~s7~deu~ca~pb~ec~md~te";

#[tokio::test]
async fn stored_label_is_read_from_each_kind_of_record() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let manager = format!("app-7.4242.5f0e3a9c1b2d4e68{ESCAPED}");

    for record in [
        format!("cl2:{manager}:9d41c07be35a86f21+"),
        format!("cl3:r1,0, cl2:{manager}:9d41c07be35a86f22s0=3600000"),
        format!("cl0:{manager}:9d41c07be35a86f20123456789abcdefk"),
    ] {
        store(&server, "room:1", &record);

        let holder = locks.holder("room:1").await?.expect("it is held");
        assert_eq!(holder.process.as_deref(), Some(PROCESS), "{record}");
        assert_eq!(holder.label.as_deref(), Some(LABEL), "{record}");
        assert!(locks.try_lock("room:1").await?.is_none(), "{record}");
    }
    Ok(())
}

#[tokio::test]
async fn label_is_written_after_the_name_of_the_manager() -> Outcome {
    let server = RedisServer::start();
    let locks = builder().label(LABEL).connect(&server.url()).await?;

    let _guard = locks.acquire("room:1", &PATIENT).await?;

    assert_eq!(masked(&server.cli(&["GET", "room:1"])), format!("cl2:MANAGER{ESCAPED}:ID"));
    Ok(())
}
