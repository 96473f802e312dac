//! Drops new TCP connections to one address, while a floating IP is handed over to another node.

use std::io;
use std::net::IpAddr;

use super::encode::{self, TABLE_FLAGS, TABLE_NAME, message};
use super::expressions::{Action, Match, rule};
use super::table::{Chain, Table};
use crate::netlink::{APPEND, CREATE, Socket, big_endian, text};

/// The table flag that makes the kernel delete the table when its netlink socket closes, even if the daemon is killed.
const OWNER: i32 = 2;
/// Before destination NAT, which would hide the address.
const RAW_PRIORITY: i32 = -300;

/// An nftables table that exists until this value is dropped.
pub(crate) struct SynFilter {
    _owner: Socket,
}

impl SynFilter {
    pub(crate) fn install(address: IpAddr) -> io::Result<SynFilter> {
        let matches = [Match::ToAddress(address), Match::Tcp, Match::OnlySyn];
        let chain = Chain {
            name: "handover",
            hook: Some(("filter", libc::NF_INET_PRE_ROUTING, RAW_PRIORITY)),
            rules: vec![rule(&matches, Action::Drop, "the floating IP is moving to another node")],
        };
        let table = Table { sets: Vec::new(), chains: vec![chain] };
        let name = text(TABLE_NAME, &format!("jaco_handover_{address}").replace(['.', ':'], "_"));
        let in_table = |request, flags, attributes: Vec<_>| {
            // The encoder's first attribute names the main table.
            message(request, flags, std::iter::once(name.clone()).chain(attributes.into_iter().skip(1)).collect())
        };
        let mut messages =
            vec![message(libc::NFT_MSG_NEWTABLE, CREATE, vec![name.clone(), big_endian(TABLE_FLAGS, OWNER)])];
        messages.extend(encode::chains(&table).map(|chain| in_table(libc::NFT_MSG_NEWCHAIN, CREATE, chain)));
        messages.extend(encode::rules(&table).map(|rule| in_table(libc::NFT_MSG_NEWRULE, CREATE | APPEND, rule)));
        let socket = Socket::netfilter()?;
        socket.call(&encode::transaction(messages))?;
        Ok(SynFilter { _owner: socket })
    }
}
