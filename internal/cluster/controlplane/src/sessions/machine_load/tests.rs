use super::*;

#[test]
fn cpu_utilization_is_computed_between_two_samples() {
    let before = busy("cpu  100 0 100 700 100 0 0 0 50 0\ncpu0 1 2 3\n").unwrap();
    assert_eq!(before, CpuTicks { busy: 200, total_ticks: 1_000 });
    let after = busy("cpu  150 0 100 740 110 0 0 0 50 0\n").unwrap();
    assert_eq!(utilization(before, after), 0.5);
    assert_eq!(utilization(after, before), 0.0, "a counter that goes back is no load");
    for text in ["", "cpu", "cpu  ", "cpu  1 2", "cpu0 1 2 3 4 5", "intr 5"] {
        assert_eq!(busy(text), None, "{text:?}");
    }
}

#[test]
fn memory_utilization_is_total_minus_available() {
    let text = "MemTotal:       1000 kB\nMemFree:         10 kB\nMemAvailable:    250 kB\n";
    assert_eq!(memory(text), Some((1_024_000, 0.75)));
    for text in [
        "",
        "MemTotal: x kB",
        "MemTotal: 5 kB",
        "MemTotal: 5 kB\nMemAvailable: 6 kB",
        "MemTotal: 0 kB\nMemAvailable: 0 kB",
    ] {
        assert_eq!(memory(text), None, "{text:?}");
    }
}

#[test]
fn this_machine_can_be_sampled_once_an_interval() {
    let (cpus, memory) = HostSampler::capacity();
    assert!(cpus >= 1_000_000_000 && memory > 0);
    let sampler = HostSampler::new(Duration::from_secs(3_600));
    assert_eq!((sampler.sample(), sampler.sample()), (None, None));
}

#[test]
fn one_slow_sync_is_reported_once() {
    let meter = SyncMeter::default();
    let usage = |syncs| LogUsage { syncs, last_sync: Duration::from_millis(700), ..LogUsage::default() };
    let reported = [5, 5, 6, 6].map(|syncs| meter.sample(&usage(syncs)).as_millis());
    assert_eq!(reported, [700, 0, 700, 0]);
}

#[test]
fn a_hanging_sync_is_reported_each_time() {
    let meter = SyncMeter::default();
    let usage = |seconds| LogUsage { pending_io: Duration::from_secs(seconds), ..LogUsage::default() };
    assert_eq!([1, 2, 0].map(|seconds| meter.sample(&usage(seconds)).as_secs()), [1, 2, 0]);
}

#[test]
fn network_traffic_is_what_leaves_and_enters_the_machine() {
    let dev = "Inter-|   Receive                                                |  Transmit\n\
        face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed\n\
        lo: 99 1 0 0 0 0 0 0 99 1 0 0 0 0 0 0\n\
        eth0: 1000 5 0 0 0 0 0 0 200 3 0 0 0 0 0 0\n\
        enp1s0:50 5 0 0 0 0 0 0 7 3 0 0 0 0 0 0\n\
        vethab12: 1000 5 0 0 0 0 0 0 200 3 0 0 0 0 0 0\n\
        jaco-0011aabb: 1 5 0 0 0 0 0 0 2 3 0 0 0 0 0 0\n";
    assert_eq!(network_bytes(dev), (1050, 207));
    for text in ["", "eth0:", "eth0: 1 2 3", "eth0: x"] {
        assert_eq!(network_bytes(text), (0, 0), "{text:?}");
    }
    let counters = HostSampler::counters().unwrap();
    assert!(counters.busy > Duration::ZERO && counters.memory_bytes < counters.memory_total_bytes, "{counters:?}");
}
