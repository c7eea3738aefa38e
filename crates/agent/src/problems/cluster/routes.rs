//! The routes that Traefik drops although their instances are healthy.

use crate::cx::Cx;
use villein_model::problem::{Code, Problem, listed};
use villein_model::remedy;
use villein_model::text::escape;
use villein_model::traefik::{Conflict, ENABLE, Routing};

pub(super) fn problems(cx: &Cx<'_>) -> Vec<Problem> {
    if cx.stale_services().is_some() {
        return Vec::new();
    }

    let enabled = cx
        .services
        .providers()
        .filter(|host| host.has_routes)
        .flat_map(|host| host.instances_where(|entry| entry.definition.has_tag(ENABLE.as_bytes())));
    let (healthy, others): (Vec<_>, Vec<_>) =
        enabled.filter(|one| one.is_routable()).partition(|one| one.health.gets_traffic());
    let [healthy, others] = [healthy, others].map(|instances| Routing::new(instances.into_iter()));

    let problem = |code, object: &str, what, why: String, remedy| {
        Problem::new(code, what, remedy)
            .of(escape::line(object.as_bytes()))
            .because(&escape::line(why.as_bytes()))
    };
    let conflicts = healthy.conflicts().map(|Conflict { object, option, sides }| {
        let sides: Vec<String> = sides.iter().map(|hosts| listed(hosts)).collect();
        let why = format!("its {option} has one value on {}", sides.join(", and another on "));
        problem(
            Code::RouteConflict,
            &object,
            "differs between instances, so Traefik drops it",
            why,
            remedy::route_conflict(),
        )
    });
    let missing = healthy.missing_middlewares().into_iter().filter_map(|(object, users)| {
        let hosts = Some(others.hosts(&object)).filter(|hosts| !hosts.is_empty())?;
        let why = format!(
            "it is used by {}, and defined only on {}",
            listed(&Vec::from_iter(users)),
            listed(&hosts)
        );
        let what = "has no healthy instance, so Traefik drops its routers";
        Some(problem(
            Code::RouteMiddlewareMissing,
            &format!("traefik.{object}"),
            what,
            why,
            remedy::unhealthy_middleware(),
        ))
    });
    conflicts.chain(missing).collect()
}
