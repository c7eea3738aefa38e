- name: Write the store's ID
  ansible.builtin.copy:
    content: "{{ {'store_id': lookup('ansible.builtin.file', villein_store_file)} | to_json }}"
    dest: /etc/villein/store.json
    mode: "0644"
    validate: villein validate /etc/villein/agent.json %s
  notify: Reload Villein
