# Lists, quoted keys, commas and repeated keys.
"node_meta" = { "rack" = "r2", }

services = [
  {
    name = "warns", port = 1, port = 0x51,
    tags = ["a"]
    tags = ["b",]
    meta = [{ team-name = "shop" }]
    check { args = ["false"], interval = "1s" }
  },
  {
    "name" = "fails"
    "port" = 0122
    checks = [{ args = ["sh", "-c", "exit 2"] interval = "1s" }]
  },
]

services
{
  name = "missing" port = 83 enable_tag_override = true
  check = { args = ["/no/such/program"] interval = "1s" }
}
