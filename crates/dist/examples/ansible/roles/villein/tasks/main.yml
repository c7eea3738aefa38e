# Installs and configures the agent. Run it on all hosts at once, because the first hosts wait for each other.

- name: Look for an installed release
  ansible.builtin.stat: {path: /usr/bin/villein, get_checksum: false, get_mime: false, get_attributes: false}
  register: villein_binary

- name: Install Villein on a new host
  when: not villein_binary.stat.exists
  block:
    - name: Copy the package
      ansible.builtin.copy: {src: "{{ villein_package }}", dest: "{{ villein_copy }}", mode: "0644"}

    - ansible.builtin.import_tasks: install.yml
      vars: {villein_file: "{{ villein_copy }}"}

- name: Note whether check mode has left the host without the package
  ansible.builtin.set_fact:
    villein_is_installed: "{{ villein_binary.stat.exists or not ansible_check_mode }}"

- name: Read the installed release
  ansible.builtin.command: /usr/bin/villein version
  register: villein_version
  changed_when: false
  check_mode: false
  when: villein_is_installed

- ansible.builtin.import_tasks: release.yml
  when: villein_is_installed

- name: Name the store, before the agent may create one
  ansible.builtin.include_tasks: store.yml
  when: villein_store_file is file

- ansible.builtin.import_tasks: tls.yml
  when: villein_has_tls

- name: Write the cluster's settings
  vars:
    required:
      encrypt_key: "{{ villein_encrypt_key }}"
      keyring_file: /var/lib/villein/keyring.json
      retry_join: "{{ villein_join }}"
      bootstrap_expect: "{{ villein_bootstrap_expect }}"
    tls: "{{ villein_tls_settings if villein_has_tls else {} }}"
  ansible.builtin.copy:
    content: "{{ required | combine(villein_settings) | combine(tls, list_merge='append') | to_nice_json }}"
    dest: /etc/villein/cluster.json
    mode: "0600"
    validate: villein validate /etc/villein/agent.json %s
  diff: false
  notify: Restart Villein

- name: Keep this host's previous settings, in case the agent refuses the new ones
  ansible.builtin.slurp: {src: /etc/villein/host.json}
  register: villein_previous_settings
  failed_when: false
  no_log: true

- name: Write this host's settings
  vars:
    signing: "{{ {} if villein_authorized_keys is none else villein_signing_settings }}"
    # In one file, so that a host never has the prefix without its keys.
    encryption: "{{ villein_encryption_settings if villein_encrypted_prefixes or villein_kv_keys else {} }}"
  ansible.builtin.copy:
    content: "{{ villein_reloadable | combine(signing, encryption, recursive=true) | to_nice_json }}"
    dest: /etc/villein/host.json
    mode: "0600"
    validate: villein validate /etc/villein/agent.json /etc/villein/cluster.json %s
  diff: false
  register: villein_host_settings
  notify: Reload Villein

- ansible.builtin.import_tasks: hardening.yml

- name: Apply the changes
  ansible.builtin.meta: flush_handlers

- name: Start the agent
  ansible.builtin.systemd: {name: villein, state: started, enabled: true}
  when: villein_is_installed

- name: Remove the certificate and its key, once nothing uses them
  ansible.builtin.file: {path: "{{ villein_server_pem }}", state: absent}
  when: not villein_has_tls

- name: Remove the authorities of client certificates, once nothing uses them
  ansible.builtin.file: {path: "{{ villein_client_ca_pem }}", state: absent}
  when: not villein_has_client_ca

- name: Require the store
  when: not ansible_check_mode
  block:
    - name: Wait for the store ("villein status" on a host says why it takes long)
      ansible.builtin.command: villein voters
      register: villein_quorum
      until: villein_quorum.rc == 0
      retries: "{{ villein_wait_seconds | int // 5 }}"
      delay: 5
      changed_when: false
  rescue:
    - ansible.builtin.import_tasks: diagnose.yml
      vars: {villein_failure: This host does not reach a store with a quorum. See the diagnosis above.}

- name: Record the store's ID
  when: villein_store_file is not file and not ansible_check_mode
  run_once: true
  block:
    - name: Read the ID
      ansible.builtin.command: villein voters -format=json
      register: villein_voters
      until: villein_voters.rc == 0
      changed_when: false

    - name: Write it beside the inventory
      ansible.builtin.copy:
        content: "{{ (villein_voters.stdout | from_json).store }}\n"
        dest: "{{ villein_store_file }}"
        mode: "0644"
      register: villein_record
      delegate_to: localhost
      become: false

- name: Name the new store
  ansible.builtin.include_tasks: store.yml
  when: villein_record is changed
