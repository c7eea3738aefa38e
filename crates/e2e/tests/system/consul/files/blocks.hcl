# Blocks, and all three kinds of comments.
node_meta {
  zone = "a" // lists.hcl overrides the rack
  rack = "r1"
}

service {
  name = "web"
  id   = "web-1"
  port = 8080
  /* port = 1
     tags = ["old"] */
  tags = ["v1", "traefik.http.routers.web.rule=Host(`example.com`)"]
  weights { passing = 3 warning = 1 }
  tagged_addresses "wan" { address = "127.0.0.3", port = 80 }

  check {
    name     = "open"
    tcp      = "127.0.0.1:8500"
    interval = "1s"
  }
  checks {
    name     = "leader"
    http     = "http://127.0.0.1:8500/v1/status/leader"
    interval = "1s"
    header { Accept = ["application/json"] }
  }
}

checks { name = "disk" args = ["sh", "-c", "exit 1"] interval = "1s" }
checks { name = "api" tcp = ":8500" interval = "1s" }
