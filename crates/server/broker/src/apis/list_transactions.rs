//! ListTransactions: the transactional ids that this broker coordinates.
//!
//! Version 1 adds a filter on the transaction's duration (KIP-994), and version 2 an RE2/J pattern for the id
//! (KIP-1152). Another broker can instead ask for the [`verdicts`] on its open transactions.

use base::error_code::ErrorCode;
use base::time::WallTime;
use groups::consumer::NameExpression;
use net::session::Close;
use protocol::messages::list_transactions_request::ListTransactionsRequest;
use protocol::messages::list_transactions_response::{ListTransactionsResponse, TransactionState};
use security::acl::{Operation, ResourceType};
use transactions::{State, Transaction, Transactions};

use crate::gather::gather;
use crate::handler_context::Call;
use crate::transactions::verdicts;

/// A state that Kafka accepts as a filter but never persists.
const TRANSIENT_STATE: &str = "PrepareEpochFence";

/// The filters of a request.
#[derive(Clone)]
struct Filter {
    request: ListTransactionsRequest,
    pattern: Option<NameExpression>,
    now: WallTime,
}

/// Collects the matching transactions of each partition of `__transaction_state` that this broker leads. The caller
/// sees only the transactional ids that it is allowed to describe.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListTransactionsRequest = call.decode()?;

    // Another broker asks for the verdicts on transactions that are open in its partitions: whether this broker's
    // coordinators know each as ongoing or completed, or do not know it.
    if !request.open_transactions.is_empty() {
        if let Err(error_code) = call.rights().cluster_any(&[Operation::ClusterAction]) {
            return call.send_response(&ListTransactionsResponse { error_code, ..Default::default() });
        }
        let respond = call.respond_later(|response: ListTransactionsResponse| response);
        verdicts::collect(call.broker, request.open_transactions, respond);
        return Ok(());
    }

    let text = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
    let Ok(pattern) = text.map(NameExpression::new).transpose() else {
        return call.send_response(&ListTransactionsResponse {
            error_code: ErrorCode::INVALID_REGULAR_EXPRESSION,
            ..ListTransactionsResponse::default()
        });
    };
    let is_known =
        |name: &String| *name == TRANSIENT_STATE || State::ALL.iter().any(|state| state.name() == name);
    let unknown_state_filters: Vec<String> =
        request.state_filters.iter().filter(|name| !is_known(name)).cloned().collect();
    let filter = Filter { request, pattern, now: call.now.wall };

    let partitions = call.broker.transactions().partitions();
    // A partition that this broker has resigned meanwhile contributes no transactions.
    let fallback = partitions.iter().map(|_| Err(ErrorCode::NOT_COORDINATOR)).collect();
    let rights = call.rights();
    let finish = call.respond_later(move |lists: Vec<Result<Vec<TransactionState>, ErrorCode>>| {
        let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
        for list in lists {
            match list {
                Ok(states) => response.transaction_states.extend(states),
                Err(ErrorCode::NOT_COORDINATOR) => {}
                Err(code) => response.error_code = code,
            }
        }

        response
            .transaction_states
            .retain(|state| rights.may_describe(ResourceType::TransactionalId, &state.transactional_id));

        // If a partition has failed, for example because it is still loading, the response has only the error and no
        // partial list.
        if !response.error_code.is_none() {
            response.transaction_states.clear();
        }
        response
    });

    for (partition, part) in partitions.into_iter().zip(gather(fallback, finish)) {
        let filter = filter.clone();
        call.broker.transactions().read_partition(partition, move |shard| {
            part.complete(shard.map(|shard| filter.list(shard.committed())));
        });
    }
    Ok(())
}

impl Filter {
    fn list(&self, transactions: &Transactions) -> Vec<TransactionState> {
        let matching = transactions.iter().filter(|(id, transaction)| self.matches(id, transaction));
        let state = |(id, transaction): (&transactions::TransactionalId, &Transaction)| TransactionState {
            transactional_id: id.to_string(),
            producer_id: transaction.producer.id.0,
            transaction_state: transaction.state.name().to_owned(),
        };
        matching.map(state).collect()
    }

    fn matches(&self, id: &str, transaction: &Transaction) -> bool {
        let ListTransactionsRequest { state_filters, producer_id_filters, duration_filter, .. } =
            &self.request;
        let duration_ms = self.now.0 - transaction.began.map_or(-1, |began| began.0);
        (state_filters.is_empty() || state_filters.iter().any(|name| name == transaction.state.name()))
            && (producer_id_filters.is_empty() || producer_id_filters.contains(&transaction.producer.id.0))
            && (*duration_filter < 0 || duration_ms > *duration_filter)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(id))
    }
}
