# Installs Trimast on Debian machines, and makes them a cluster; see docs/guides/templates.md.
#
#   ansible-playbook -i inventory.ini playbook.yml -e trimast_package=FILE -e trimast_templates=DIRECTORY
#
# No master is special, so the same command replaces any machine that was lost.
- name: Set up a Trimast cluster
  hosts: trimast_master:trimast_agent
  become: true
  gather_facts: false
  vars:
    trimast_timeout_s: 600
    trimast_kinds: "{{ group_names | intersect(['trimast_master', 'trimast_agent']) | map('replace', 'trimast_', '') | list }}"
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ trimast_package }}"
        dest: /var/cache/trimast.deb
        mode: "0644"
      diff: false  # Ansible would read the whole package for it.

    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/trimast.deb

    - name: Copy the template
      ansible.builtin.copy:
        src: "{{ trimast_templates }}/{{ item }}"
        dest: /etc/trimast/{{ item }}.template
        mode: "0600"
      loop: "{{ trimast_kinds }}"
      diff: false  # A template is a secret.

    # The machines wait for each other, so all must start, however few forks Ansible has.
    # Unlike the limit of `async`, `timeout` keeps the output, which has the reason for waiting.
    - name: Start to join
      ansible.builtin.command: >-
        timeout {{ trimast_timeout_s }} trimast join /etc/trimast/{{ item }}.template {{ trimast_join_options | default('') }}
        {% if item == 'master' and trimast_zone is defined %}--zone {{ trimast_zone | quote }}{% endif %}
      loop: "{{ trimast_kinds }}"
      async: "{{ trimast_timeout_s | int + 60 }}"
      poll: 0
      register: trimast_joins
      changed_when: false
      when: not ansible_check_mode

    - name: Wait until the machine is in service
      ansible.builtin.async_status:
        jid: "{{ item.ansible_job_id }}"
      loop: "{{ trimast_joins.results }}"
      loop_control:
        label: "{{ item.item }}"
      register: trimast_join
      until: trimast_join is finished
      retries: "{{ trimast_timeout_s }}"
      delay: 3
      changed_when: "'nothing has changed' not in trimast_join.stdout | default('')"
      when: not ansible_check_mode
