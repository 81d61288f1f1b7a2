//! The names of records in a namespace.

use test_support::RedisServer;

use super::{FENCE, FIRST, Outcome, PROCESS, builder, store};
use crate::common::store::PATIENT;

#[tokio::test]
async fn stored_locks_are_found_in_their_namespace() -> Outcome {
    let server = RedisServer::start();
    store(&server, "shop:room:1", &format!("{FIRST}+"));
    store(&server, "shop:doc", &format!("cl3:r1,0, {FIRST}s0=3600000"));

    for namespace in ["shop", "shop:"] {
        let locks = builder().namespace(namespace).connect(&server.url()).await?;

        for key in ["room:1", "doc"] {
            let holder = locks.holder(key).await?.expect("it is held");
            assert_eq!(holder.process.as_deref(), Some(PROCESS));
            assert!(locks.try_lock(key).await?.is_none());
        }
    }
    Ok(())
}

#[tokio::test]
async fn stored_ticket_and_fence_are_found_in_their_namespace() -> Outcome {
    const KEPT: &str =
        "cl0:app-7.4242.5f0e3a9c1b2d4e68~pod~s7~deu:9d41c07be35a86f20123456789abcdefk";
    let server = RedisServer::start();
    store(&server, "shop:order:7", KEPT);
    store(&server, "shop:order:{shop:order:7}:fence", &FENCE.to_string());
    let locks = builder().namespace("shop").connect(&server.url()).await?;

    let guard = locks.adopt(&format!("{KEPT} order:7").parse()?, &PATIENT).await?;

    assert!(guard.token().as_i64() > FENCE);
    Ok(())
}

#[tokio::test]
async fn namespace_is_written_into_names_and_not_into_a_ticket() -> Outcome {
    let server = RedisServer::start();
    let locks = builder().namespace("shop").connect(&server.url()).await?;

    let guard = locks.acquire("order:7", &PATIENT).await?;
    let fence = server.cli(&["GET", "shop:order:{shop:order:7}:fence"]);
    assert_eq!(fence, guard.token().to_string());

    let ticket = guard.into_ticket().await?;
    assert_eq!(ticket.to_string(), format!("{} order:7", server.cli(&["GET", "shop:order:7"])));
    Ok(())
}
