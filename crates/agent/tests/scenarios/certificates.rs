//! Certificates that an HTTPS check verifies expire.

use crate::voters::{assert_has, cluster, codes, problems, seconds};
use serde_json::json;
use villein_model::io::tls::Validity;

#[test]
fn certificate_of_each_kind_of_check_warns_and_then_is_critical_until_it_is_renewed() {
    for (keys, subject) in [
        (json!({"services": [{"name": "web", "port": 443, "check": "https://:443/"}]}), "service web"),
        (json!({"checks": [{"name": "api", "check": "https://:443/"}]}), "check api"),
        (json!({"site_checks": [{"name": "www", "check": "https://192.0.2.1/"}]}), "site www"),
    ] {
        let mut cluster = cluster(&[json!({}), keys]);
        cluster.hosts[1].ports.insert(443, "HTTP/1.1 200 OK");
        let now = cluster.clock().unix_seconds;
        cluster.env.certificate = Some(Validity { not_before: now - 400, not_after: now + 100 });

        cluster.pass(seconds(30));
        assert_eq!(codes(&mut cluster, 0), "", "{subject}");
        cluster.pass(seconds(30));
        assert_has(&problems(&mut cluster, 0), &format!("odd n2: the certificate of {subject} expires in"));
        cluster.pass(seconds(50));
        assert_has(&problems(&mut cluster, 0), &format!("bad n2: the certificate of {subject} expired"));

        cluster.env.certificate = Some(Validity { not_before: now, not_after: now + 9000 });
        cluster.pass(seconds(20));
        assert_eq!(codes(&mut cluster, 0), "", "{subject}");
    }
}
