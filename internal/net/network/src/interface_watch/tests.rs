use std::time::Duration;

use super::*;
use crate::testing::Namespace;

#[tokio::test]
async fn address_changes_and_links_going_down_are_detected() {
    let Some(namespace) = Namespace::new("the watch of interfaces") else { return };
    let runtime = tokio::runtime::Handle::current();
    let detects = async |script: &str, timeout: Duration| {
        let watch = namespace.inside(|| {
            let _entered = runtime.enter();
            InterfaceWatch::begin().unwrap()
        });
        namespace.shell(script);
        tokio::time::timeout(timeout, watch.changed()).await.is_ok()
    };
    assert!(!detects("ip route add 198.51.100.0/24 dev lo", Duration::from_millis(20)).await);
    for script in ["ip address add 192.0.2.1/24 dev lo", "ip address del 192.0.2.1/24 dev lo", "ip link set lo down"] {
        assert!(detects(script, Duration::from_secs(10)).await, "{script}");
    }
}
