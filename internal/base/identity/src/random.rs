//! Gets random bytes from the kernel.

use zeroize::Zeroizing;

/// The kernel's random number generator failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot get random bytes from the system: {reason}")]
pub struct RandomError {
    reason: String,
}

/// Returns `N` random bytes, zeroized on drop.
pub(crate) fn bytes<const N: usize>() -> Result<Zeroizing<[u8; N]>, RandomError> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(bytes.as_mut_slice()).map_err(|error| RandomError { reason: error.to_string() })?;
    Ok(bytes)
}
