//! Gives the resolver any packet. It must not panic, and its reply must fit into a datagram.

#![no_main]

libfuzzer_sys::fuzz_target!(|packet: &[u8]| {
    assert!(jaco_discovery::answer_any_packet(packet).is_none_or(|reply| reply.len() <= 1232));
});
