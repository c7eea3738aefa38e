# The role removes these files when you turn their option off, so their names differ from those that you would choose by hand.
villein_server_pem: /etc/villein/ansible-server.pem
villein_client_ca_pem: /etc/villein/ansible-client-ca.pem
villein_drop_in: /etc/systemd/system/villein.service.d/ansible-hardening.conf

villein_has_tls: "{{ villein_tls_addresses | length > 0 }}"
villein_has_client_ca: "{{ villein_has_tls and villein_tls_client_ca is truthy }}"

# One entry for each address.
villein_tls_settings:
  tls: >-
    {%- set client_ca = {'client_ca_file': villein_client_ca_pem} if villein_has_client_ca else {} -%}
    {%- set all = namespace(entries=[]) -%}
    {%- for address in villein_tls_addresses -%}
      {%- set all.entries = all.entries + [dict(client_ca, address=address, cert_file=villein_server_pem, key_file=villein_server_pem)] -%}
    {%- endfor -%}
    {{ all.entries }}

villein_signing_settings:
  exec:
    authorized_keys: "{{ villein_authorized_keys }}"
    require_signature: "{{ villein_require_signature | bool }}"

villein_encryption_settings:
  encrypted_prefixes: "{{ villein_encrypted_prefixes }}"
  kv_keys: "{{ villein_kv_keys }}"
