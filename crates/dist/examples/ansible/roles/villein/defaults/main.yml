# The inventory must set these:
#   villein_package      a .deb or .rpm file on the control machine
#   villein_encrypt_key  from "villein keygen"; after a rotation, the new key
#   villein_join         the join addresses: the same list for all hosts

villein_bootstrap_expect: 3

# Further settings. A change of the first restarts the agent, and a change of the second reloads it.
villein_settings: {}
villein_reloadable: {}

# The first run writes this file. Keep it with the inventory: with it, rebuilt hosts never create a second store.
villein_store_file: "{{ inventory_dir }}/villein-store-id"

villein_copy: "/root/{{ villein_package | basename }}"
villein_tool: "{{ villein_tools[villein_package | splitext | last] }}"
villein_tools:
  .deb:
    install: dpkg --force-confold -i
    installed: dpkg-query -W villein
    offered: dpkg-deb -W
  .rpm:
    install: rpm -U --oldpackage
    installed: rpm -q villein
    offered: rpm -qp
