//! Service discovery with the programs that use it: load balancers, DNS clients and Prometheus.

mod availability;
mod certificates;
mod dns;
mod dns_srv;
mod generated_files;
mod guide_examples;
mod handover;
mod http_api;
mod instances;
mod links;
mod load_balancers;
mod loaded_files;
mod notifications;
mod owned_files;
pub(crate) mod secrets;
mod sites;
mod template_errors;
mod tls;
mod unreachable_backends;
