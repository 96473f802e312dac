//! Describes each RPC as a constant, such as [`cluster::STATUS`].
//!
//! tonic's generated clients compile the whole transport once for each RPC. With these constants one function sends them all, and the
//! compiler still checks the message types.

use std::marker::PhantomData;

/// An RPC with its message types. A streaming side has the type [`tonic::Streaming`].
pub struct Rpc<Request, Response> {
    /// The HTTP/2 path.
    pub path: &'static str,
    types: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Rpc<Request, Response> {
    const fn new(path: &'static str) -> Self {
        Rpc { path, types: PhantomData }
    }
}

include!(concat!(env!("OUT_DIR"), "/rpc.rs"));
