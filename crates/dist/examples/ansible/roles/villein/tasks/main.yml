# Installs and configures the agent. Run it on all hosts at once, because the first hosts wait for each other.

- name: Copy the package
  ansible.builtin.copy: {src: "{{ villein_package }}", dest: "{{ villein_copy }}", mode: "0644"}

- name: Install it, unless a release is installed
  ansible.builtin.command: {cmd: "{{ villein_tool.install }} {{ villein_copy | quote }}", creates: /usr/bin/villein}

- name: Name the store, before the agent may create one
  ansible.builtin.include_tasks: store.yml
  when: villein_store_file is file

- name: Write the cluster's settings
  vars:
    required:
      encrypt_key: "{{ villein_encrypt_key }}"
      keyring_file: /var/lib/villein/keyring.json
      retry_join: "{{ villein_join }}"
      bootstrap_expect: "{{ villein_bootstrap_expect }}"
  ansible.builtin.copy:
    content: "{{ required | combine(villein_settings) | to_nice_json }}"
    dest: /etc/villein/cluster.json
    mode: "0600"
    validate: villein validate /etc/villein/agent.json %s
  diff: false
  notify: Restart Villein

- name: Write this host's settings
  ansible.builtin.copy:
    content: "{{ villein_reloadable | to_nice_json }}"
    dest: /etc/villein/host.json
    mode: "0600"
    validate: villein validate /etc/villein/agent.json /etc/villein/cluster.json %s
  diff: false
  notify: Reload Villein

- name: Apply them
  ansible.builtin.meta: flush_handlers

- name: Start the agent
  ansible.builtin.systemd: {name: villein, state: started, enabled: true}

- name: Wait for the store ("villein status" on a host says why it takes long)
  ansible.builtin.command: villein voters -format=json
  register: villein_voters
  until: villein_voters.rc == 0
  retries: 40
  delay: 5
  changed_when: false
  check_mode: false

- name: Record the store's ID
  ansible.builtin.copy:
    content: "{{ (villein_voters.stdout | from_json).store }}\n"
    dest: "{{ villein_store_file }}"
    mode: "0644"
  when: villein_store_file is not file
  register: villein_record
  delegate_to: localhost
  become: false
  run_once: true

- name: Name the new store
  ansible.builtin.include_tasks: store.yml
  when: villein_record is changed and not ansible_check_mode
