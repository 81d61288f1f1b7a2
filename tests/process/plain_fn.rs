//! The plain `fn` of `docs/kinds.md`. This is a separate binary because it installs a manager.

use std::{sync::Mutex, thread, time::Duration};

use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "invoice", key = "{month}")]
fn print_invoices(month: u32) -> Result<usize, LockError> {
    Ok(render_invoices(month))
}

async fn close_month(month: u32) -> anyhow::Result<usize> {
    Ok(tokio::task::spawn_blocking(move || print_invoices(month)).await??)
}

fn render_invoices(_month: u32) -> usize {
    static PRINTER: Mutex<()> = Mutex::new(());

    let _printer = PRINTER.try_lock().expect("no other body runs");
    thread::sleep(Duration::from_millis(20));
    3
}

#[tokio::test]
async fn months_are_closed_one_at_a_time() -> anyhow::Result<()> {
    LockManager::in_memory().install()?;

    assert_eq!(tokio::try_join!(close_month(1), close_month(1))?, (3, 3));
    Ok(())
}
