# Each file is validated before it replaces the old one, or the agent's next start would lose its listener.
- name: Install the files for TLS
  vars:
    # A configuration in which CANDIDATE stands for the new file. Nothing listens on its address.
    villein_trial:
      http_addr: ["127.0.0.1:1"]
      tls: ["{{ villein_trial_files | combine({'address': '127.0.0.1:1'}) }}"]
    villein_validate: >-
      sh -c 'echo "$1" | sed "s|CANDIDATE|$0|g" | villein validate -strict /dev/stdin' %s {{ villein_trial | to_json | quote }}
  block:
    # They share one file, so that an interrupted run cannot leave half a pair. Its owner is the user of a hardened agent.
    - name: Install the certificate and its key
      vars:
        villein_trial_files: {cert_file: CANDIDATE, key_file: CANDIDATE}
      ansible.builtin.copy:
        content: |
          {{ lookup('ansible.builtin.file', villein_tls_cert) }}
          {{ lookup('ansible.builtin.file', villein_tls_key) }}
        dest: "{{ villein_server_pem }}"
        owner: villein
        mode: "0400"
        validate: "{{ villein_validate }}"
      diff: false
      notify: Reload Villein

    - name: Install the authorities of client certificates
      vars:
        villein_trial_files: {cert_file: "{{ villein_server_pem }}", key_file: "{{ villein_server_pem }}", client_ca_file: CANDIDATE}
      ansible.builtin.copy:
        src: "{{ villein_tls_client_ca }}"
        dest: "{{ villein_client_ca_pem }}"
        mode: "0644"
        validate: "{{ villein_validate }}"
      diff: false
      when: villein_has_client_ca
      notify: Reload Villein
