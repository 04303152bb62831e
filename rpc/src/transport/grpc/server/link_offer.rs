//! [`LinkOffer`]: decides whether a client may use a link in place of gRPC, and with which limits.

use std::sync::Arc;

use h2::server::SendResponse;
use http::header::USER_AGENT;

use super::{caller::Callers, state::ServerState};
use crate::{
    call::{Peer, Standing},
    server::{Router, admission::Caller, peers::Presence},
    transport::{
        grpc::{
            http2::{ReceiveBuffer, RecvBody},
            linked::{Data, ServedLink, max_linked_calls},
        },
        link::{Limits, ServedPeer, Services},
    },
};

pub(super) struct LinkOffer {
    services: Services,
    limits: Limits,
    served: Arc<ServedPeer>,
}

impl LinkOffer {
    /// Returns the offer to an admitted client. There is none over a network, and none if a setting would be lost that only gRPC has.
    pub(super) async fn to(
        caller: &Arc<Caller>,
        presence: &mut Presence,
        shared: &ServerState,
    ) -> Option<Self> {
        let is_local = matches!(caller.peer(), Peer::Unknown | Peer::Local { .. });
        if !is_local || caller.standing() == Some(Standing::Unknown) || !shared.options.are_plain()
        {
            return None;
        }
        let limits = Limits {
            max_calls: max_linked_calls(shared.config.max_calls_per_connection)?,
            first_frame: shared.max_silence(),
        };
        // Guests may call only methods that are open to everyone. The hello does not tell them which others exist.
        let may_learn_services =
            caller.standing() != Some(Standing::Guest) && presence.may_learn_services().await;
        let services = may_learn_services.then(|| {
            let all = || Services::new(shared.router.local_services());
            shared.services.get_or_init(all).clone()
        });
        let served = ServedPeer::new(Arc::clone(caller));
        served.session.get_or_init(|| presence.session.clone());
        Some(Self {
            services: services.unwrap_or_default(),
            limits,
            served,
        })
    }

    /// Begins the link that a request asks for.
    pub(super) fn serve<B: Data>(
        &self,
        (request, respond): (http::Request<RecvBody>, SendResponse<B>),
        (router, callers): (&Router, &Callers),
        receive_buffer: &Arc<ReceiveBuffer>,
    ) -> Option<ServedLink<B>> {
        let headers = request.headers();
        let arrival = callers.arrival(request.uri(), headers, headers.get(USER_AGENT));
        let router = router.clone().with_arrival(arrival);
        ServedLink::start(
            (request, respond),
            receive_buffer,
            (router, self.services.clone(), self.limits),
            Arc::clone(&self.served),
        )
    }
}
