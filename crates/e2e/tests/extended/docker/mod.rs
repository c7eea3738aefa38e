//! Rollouts of Compose projects with nginx, Traefik and a client that counts lost requests.

mod compose;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../../system/docker/haproxy.rs"]
mod haproxy;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../../system/docker/compose/host.rs"]
mod host;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../../system/docker/images.rs"]
mod images;
#[path = "../../system/docker/compose/nginx.rs"]
mod nginx;
#[path = "../../system/docker/relay.rs"]
mod relay;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../../system/docker/site.rs"]
mod site;
