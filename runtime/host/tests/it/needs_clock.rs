//! `needs-clock`: rejected with an error that names the import, unless missing imports are allowed.

use shardloom_host::{CallError, ComponentRejection, World};

use crate::fixture::{Fixture, guest, relaxed_limits};
use crate::state::TestState;

#[tokio::test]
async fn unavailable_import_is_rejected() {
    let fixture = Fixture::new();
    let error = fixture.host.admit(&guest("needs-clock")).await.unwrap_err();
    assert!(!error.is_retryable());
    assert!(
        matches!(
            error.rejection(),
            Some(ComponentRejection::ImportNotGranted { import, world: World::ShardHandler, .. })
                if import == "shardloom:needs-clock/clock"
        ),
        "{error:?}"
    );
    assert_eq!(
        error.to_string(),
        "import `shardloom:needs-clock/clock` is not available to shard-handler components: remove the \
         code that needs the import, or deploy with --allow-missing-imports if it is never called"
    );
    assert_eq!(fixture.host.digests().await.unwrap(), []);
}

#[tokio::test]
async fn allowed_missing_import_traps_when_called() {
    let fixture = Fixture::new();
    let component_info = fixture.host.admit_with_missing_imports(&guest("needs-clock")).await.unwrap();
    // A strict admission still fails, even though the component is already stored.
    assert!(fixture.host.admit(&guest("needs-clock")).await.unwrap_err().rejection().is_some());
    let handler = fixture.host.handler(&component_info.digest).await.unwrap();
    let mut instance = fixture.instantiate(&handler, &relaxed_limits()).await.unwrap();
    match TestState::default().call(&mut instance, "k", "", "").await {
        Err(CallError::Trap(trap)) => {
            assert!(trap.reason.contains("`shardloom:needs-clock/clock#now`"), "{}", trap.reason);
        }
        other => panic!("{other:?}"),
    }
    // Shard functions cannot have missing imports.
    let impure = fixture.host.admit_with_missing_imports(&guest("impure-shard-function")).await;
    assert!(impure.unwrap_err().rejection().is_some());
}
