- name: Build the site of the tutorial
  hosts: all
  become: true
  gather_facts: false
  # Otherwise a run that fails could leave settings that no later run applies.
  force_handlers: true

  pre_tasks:
    # A new host has no package lists, and its automatic updates may hold the lock.
    - name: Install the other software
      ansible.builtin.package: {name: "{{ site_packages }}", update_cache: true, lock_timeout: 300}
      register: site_software
      until: site_software is succeeded or ansible_check_mode
      retries: 5
      delay: 10
      # Check mode fetches no lists, so a new host does not know the packages.
      ignore_errors: "{{ ansible_check_mode }}"
      tags: packages

  roles: [villein]

  tasks:
    - name: Start the application
      ansible.builtin.command:
        cmd: systemctl enable --now {{ site_examples }}/tutorial/web.service
        creates: /etc/systemd/system/web.service
      when: "'web' in group_names"

    - name: Configure Prometheus
      when: "'monitoring' in group_names and villein_is_installed"
      block:
        - ansible.builtin.copy: {src: "{{ site_ca }}", dest: /etc/prometheus/villein-ca.crt, mode: "0644"}
          when: villein_has_tls
          notify: Restart Prometheus
        - ansible.builtin.slurp:
            src: "{{ site_examples }}/monitoring/{{ 'prometheus-tls.yml' if villein_has_tls else 'prometheus.yml' }}"
          register: site_prometheus
        - ansible.builtin.copy:
            content: "{{ site_prometheus.content | b64decode | replace('TOKEN', site_metrics_token) }}"
            dest: /etc/prometheus/prometheus.yml
            group: prometheus
            mode: "0640"
          diff: false
          notify: Restart Prometheus

  handlers:
    - name: Restart Prometheus
      ansible.builtin.systemd: {name: prometheus, state: restarted}
      when: not ansible_check_mode
