//! Integration tests of the server: the manual's examples, and the API as clients use it.

mod api;
mod awkward_names;
mod corpus;
mod extensions;
mod history;
mod limits;
mod manual;
mod node;
mod postgres;
mod prompt;
mod query_ids;
mod secured_node;
mod servers;
mod standard;
mod tenants;
mod views;
