//! Polling for asynchronous conditions.

use std::time::Duration;

use tokio::time::Instant;

/// Waits until `condition` holds. On timeout, panics with a message that includes `description`.
pub(crate) async fn until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Like [`until`], for a condition that makes requests.
pub(crate) async fn until_async(description: &str, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
