# Strings and heredocs, in which HCL 2 would see templates.
service {
  name = "text"
  port = 84
  meta {
    variables = "${A} $${B} %{http_code} %%{c} # // /*"
    braces    = "${A:-"x"} ${B:-\"{y}\"} \"z\""
    escapes   = "\t\\ \x41\101\u00e9\xc3\xa9\U0001F600 é"
    plain     = <<EOT
  ${A} \n "not the EOT"
    EOT
    indented  = <<-EOT
      a
        b
    EOT
    uneven    = <<-EOT
    a

    b
    EOT
  }
  check {
    interval = "1s"
    args = ["sh", "-c", <<-SCRIPT
      code='%{http_code}'
      [ "${#code}" = 12 ] || exit 2 # no expansion has changed its length
      SCRIPT
    ]
  }
}
