"""Uses py-consul as an application does. Arguments: the addresses of two agents, and the token that may register."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import consul

PATIENCE_SECONDS = 180

owner_address, watcher_address, token = sys.argv[1:]
owner = consul.Consul(host=owner_address, token=token)
watcher = consul.Consul(host=watcher_address)


def statuses(entries):
    """Maps the ID of each instance to the status of its own check."""
    return {check["ServiceID"]: check["Status"] for entry in entries for check in entry["Checks"] if check["ServiceID"]}


def watch(service, wanted):
    """Repeats a blocking query until the statuses are as wanted, and returns the index and the entries."""
    index, deadline = None, time.monotonic() + PATIENCE_SECONDS
    while True:
        index, entries = watcher.health.service(service, index=index, wait="10s")
        if statuses(entries) == wanted:
            return index, entries
        assert time.monotonic() < deadline, f"{service}: {statuses(entries)}, not {wanted}"


def refusal(request):
    try:
        result = request()
    except consul.ConsulException as error:
        return error
    raise AssertionError(f"the request succeeded: {result!r}")


# A TTL check starts critical.
assert owner.agent.service.register("api", service_id="api-1", port=8080, tags=["v1"], check=consul.Check.ttl("1h"))
index, [entry] = watch("api", {"api-1": "critical"})
assert (entry["Node"]["Address"], entry["Service"]["Port"], entry["Service"]["Tags"]) == (owner_address, 8080, ["v1"]), entry
assert watcher.health.service("api", passing=True)[1] == []

with ThreadPoolExecutor() as pool:
    blocked = pool.submit(watcher.health.service, "api", index=index, wait=f"{PATIENCE_SECONDS}s")

    # A check that is not renewed expires. That is another service, so the query above stays blocked.
    assert owner.agent.service.register("job", port=8081, check={**consul.Check.ttl("1s"), "status": "passing"})
    watch("job", {"job": "critical"})
    assert watcher.health.service("api", index=index, wait="100ms")[0] == index
    assert not blocked.done(), blocked.result()

    assert owner.agent.check.ttl_pass("service:api-1")
    later, entries = blocked.result()
    assert int(later) > int(index) and statuses(entries) == {"api-1": "passing"}, (index, later, entries)
assert len(watcher.health.service("api", passing=True, tag="v1")[1]) == 1

assert owner.agent.check.ttl_warn("service:api-1", notes="slow")
watch("api", {"api-1": "warning"})
assert watcher.health.service("api", passing=True)[1] == []
assert owner.agent.check.ttl_fail("service:api-1")
watch("api", {"api-1": "critical"})

assert isinstance(refusal(lambda: watcher.agent.service.register("intruder", port=1)), consul.ACLPermissionDenied)
for request in (lambda: owner.kv.get("leader"), lambda: owner.kv.put("leader", "me"), owner.session.create):
    error = str(refusal(request))
    assert error.startswith("501"), error

assert owner.agent.service.deregister("api-1")
watch("api", {})
assert watcher.catalog.services()[1] == {"job": []}
