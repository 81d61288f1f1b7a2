use std::{sync::Arc, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, cache_lock};

const WAIT: Duration = Duration::from_secs(1);
const PATIENT: LockOptions = LockOptions::new().timeout(WAIT);

struct Reports {
    options: Arc<LockOptions>,
}

impl Reports {
    #[cache_lock(prefix = "report", options = self.options)]
    async fn shared(&self) -> Result<u8, LockError> {
        Ok(1)
    }

    #[cache_lock(prefix = "report", options = &PATIENT, expire = WAIT, renew = false)]
    async fn refined(&self) -> Result<u8, LockError> {
        Ok(2)
    }
}

#[cache_lock(prefix = "report", key = "", options = options, skip_if_locked, hold_at_least = "1ms")]
async fn passed(options: LockOptions) -> Result<Option<u8>, LockError> {
    Ok(Some(3))
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let reports = Reports { options: Arc::new(PATIENT) };
    let all = async {
        assert_eq!(reports.shared().await?, 1);
        assert_eq!(reports.refined().await?, 2);
        assert_eq!(passed(PATIENT).await?, Some(3));
        Ok::<_, LockError>(())
    };
    LockManager::in_memory().scope(all).await.unwrap();
}
