//! The certificate of an HTTPS listener.
//!
//! Invariant: a renewal passes the checks of a Kafka listener, or the previous certificate stays in use.

use std::sync::Arc;

use base::time::WallTime;
use net::key_stores::{FromStores, Renewing, Side, Stores, check_expiry};
use security::Result;
use security::tls::ServerTls;

pub(crate) type Tls = Renewing<Https>;

#[derive(Clone)]
pub(crate) struct Https(pub(crate) Arc<ServerTls>);

impl FromStores for Https {
    const SIDE: Side = Side::Server;

    fn load(stores: &Stores) -> Result<Self> {
        let mut tls = ServerTls::load(&stores.settings, stores)?;
        Arc::make_mut(&mut tls.config).alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self(Arc::new(tls)))
    }

    fn check_renewal(
        (Self(current), in_use): (&Self, &Stores),
        (Self(next), stores): (&Self, &Stores),
        now: WallTime,
    ) -> Result<()> {
        check_expiry(&current.certificate, &next.certificate, now)?;
        // The other instances of a service trust this certificate by the same settings. If they do so now, they must
        // still trust the next one.
        if current.check_trusted(&in_use.settings, in_use, now).is_ok() {
            next.check_trusted(&stores.settings, stores, now)?;
        }
        current.check_successor(next, &stores.settings)
    }
}
