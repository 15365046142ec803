# Alert rules for Prometheus. docs/operating/monitoring.md explains how to use them.
# The rules assume that Prometheus scrapes the factories as the job "vacnet".
#
# Every alert needs somebody to act. Problems that vacnet fixes by itself raise no alert. The summary says what
# still works, so that you can tell whether the alert can wait. The runbook begins with a command and the host to
# run it on. Handle `critical` alerts now, `warning` alerts today, and `info` alerts when you have time.
#
# `* on (job, instance) group_left (space) vacnet_build_info` adds the label `space`, which only that metric has.
# The label is needed because one Prometheus may scrape several spaces.
#
# For developers: after an edit, run `python -m tools.pages` to copy the texts into docs/reference/metrics.md. That tool
# reads only plain and folded (`>-`) text.

groups:
  - name: vacnet
    rules:
      - alert: VacnetFactoryDown
        expr: up{job="vacnet"} == 0 unless on (job, instance) last_over_time(vacnet_may_be_away[30d]) == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: >-
            the factory on {{ $labels.instance }} is not responding; if it is down, its machines keep
            running but no new ones start
          runbook: >-
            `systemctl status vacnet` on {{ $labels.instance }} shows whether the factory is running. If it
            failed with status 78, run `vacnet config check` to find the error in the settings. If it failed
            for another reason, read `journalctl -u vacnet -n 50`, and then run `systemctl restart vacnet`.
            The factory takes over its running machines. If the factory is running, only its metrics are
            unreachable, so run `vacnet doctor`. If the whole host is down, the other hosts carry on while
            you fix it.
      - alert: VacnetRecordTrouble
        expr: vacnet_record_trouble == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write to its database; its machines keep running, but no new ones
            start
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows the cause, which is usually a full disk. Check
            with `df -h /var/lib/vacnet` and free some space, but do not delete vacnet.db. The factory then
            recovers within seconds. If `dmesg | tail` shows that the disk is failing, repair or replace it.
            Until then, the factory keeps the outcomes of its machines in memory.
      - alert: VacnetConflict
        expr: vacnet_flag{flag="conflict"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            another factory has the same name as {{ $labels.instance }}; machines keep running, but neither
            factory starts new ones
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows the address of the other factory. The usual cause
            is a cloned disk image. Run `systemctl stop vacnet` on the clone, and the original factory
            starts machines again a minute later. Before you start vacnet on the clone again, move its
            /var/lib/vacnet away and give it a different name in [factory].
      - alert: VacnetRestricted
        expr: vacnet_restricted == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} starts no new machines, because its settings or keys are invalid
          runbook: >-
            `vacnet config check` on {{ $labels.instance }} reports the file and line of each problem. Fix
            the file, or restore its previous version. The edit takes effect within seconds, without a
            restart.
      - alert: VacnetIsolated
        expr: vacnet_flag{flag="isolated"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} cannot reach any of its peers, and is working alone
          runbook: >-
            `vacnet peers check` on {{ $labels.instance }}, run as root, shows for each peer whether the
            cause is the firewall (UDP), the key, the name or the route. The host keeps running jobs, and
            recovers automatically when its peers are reachable again. If a peer is permanently gone, run
            `vacnet peers remove NAME` on {{ $labels.instance }}.
      - alert: VacnetFactorySilent
        expr: >-
            max by (space) (vacnet_space_factories{state="silent"} * on (job, instance) group_left
            (space) vacnet_build_info) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            unreachable (silent) factories in the space: {{ $value }}
          runbook: >-
            `vacnet factories` on any host lists the silent factories. Run `systemctl status vacnet` on each
            of their hosts. If the factory is running, run `vacnet peers check` on that host and on another
            host. If a host is permanently gone, run `vacnet peers remove NAME` on any host.
      - alert: VacnetBadFiles
        expr: vacnet_problems{about=~"settings|keys|peers|pipes|targets|metrics"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} has a problem with its {{ $labels.about }}, and continues with the
            configuration that is valid
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows each problem, its line and how to fix it. `vacnet
            config check` lists all problems in the files. After an edit, you need to restart the factory
            only if that command tells you to.
      - alert: VacnetJobsDoNotStart
        expr: >-
            max by (space, about) (vacnet_problems{about=~"untaken|waiting|starved|standstill|minimum"} * on
            (job, instance) group_left (space) vacnet_build_info) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            jobs do not start, or workers are missing (condition: {{ $labels.about }})
          runbook: >-
            `vacnet health --space` on any host shows which target is affected, and what to do.
      - alert: VacnetWorkersStuck
        expr: vacnet_problems{about=~"workers|leaving|image-check"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            workers on {{ $labels.instance }} stay stuck or unhealthy, or do not leave when asked
          runbook: >-
            `vacnet health` on {{ $labels.instance }} says what is wrong, and what to do. `vacnet machines`
            shows what each worker does. If workers are stuck, silent or fail worker_health_command, vacnet replaces
            them by itself, so the cause is probably one that new workers have too, such as a database that is
            down. It does not replace workers that are blocked, or fail their image's HEALTHCHECK.
      - alert: VacnetJobsFail
        expr: vacnet_problems{about="jobs"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            all recent jobs of a target have failed on {{ $labels.instance }}
          runbook: >-
            `vacnet health` on {{ $labels.instance }} names the target, and `vacnet logs NAME --space` shows
            the output of its workers.
      - alert: VacnetRolloutStopped
        expr: vacnet_problems{about="rollout"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            a new version of a target cannot be deployed on {{ $labels.instance }}
          runbook: >-
            `vacnet health` on {{ $labels.instance }} says why the rollout has stopped, and how to see the
            output of a new worker. Push a correction, or roll back with `vacnet config push --undo`. Old
            workers keep running meanwhile, but vacnet starts no more of them.
      - alert: VacnetOutputNotSent
        expr: vacnet_problems{about=~"journal|log-driver"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            the output of workers on {{ $labels.instance }} does not reach the journal or the log server
          runbook: >-
            `vacnet health` on {{ $labels.instance }} shows the cause. The workers keep running, and
            `vacnet logs` still shows their output. The journal gets the missing lines when it works again.
            Containers that started without Docker's log driver never use it, so replace them
            with `vacnet target restart NAME` when the log server is back.
      - alert: VacnetMachinesFail
        expr: >-
            sum by (instance, target) (increase(vacnet_machines_ended_total{outcome="error"}[1h]))
            > 4 and sum by (instance, target)
            (increase(vacnet_machines_ended_total{outcome="error"}[1h])) > 0.5 * sum by (instance,
            target) (increase(vacnet_machines_ended_total[1h]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            most machines of {{ $labels.target }} are failing on {{ $labels.instance }}
          runbook: >-
            `vacnet machines --ended 20` on {{ $labels.instance }} shows how the machines ended, and `vacnet
            logs MACHINE` shows the output of one machine. If they fail only on this host, fix the host, or
            run `vacnet target hold {{ $labels.target }} --reason ...` there. If they fail on all hosts, the
            fault is in the target, so tell whoever maintains it. In the meantime, vacnet pauses the target
            between retries.
      - alert: VacnetNothingDone
        expr: >-
            max by (space, target) (max_over_time(vacnet_space_failing[10m]) * on (job, instance)
            group_left (space) vacnet_build_info) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.target }} gets no work done, because its machines keep failing on every host that
            tries them
          runbook: >-
            `vacnet why {{ $labels.target }}` on any host shows where the last machine failed. On that host,
            `vacnet machines --ended 20` shows how it ended. The usual cause is something that all hosts
            need, such as a proxy, a certificate or a file server. If the fault is in the target itself,
            tell whoever maintains it. To stop the retries, run `vacnet target hold {{ $labels.target }}
            --space --reason ...`.
      - alert: VacnetNothingStarts
        expr: >-
            sum by (instance, about)
            (vacnet_problems{about=~"engine|cvmfs|credentials|memory|disk|overload|idle|stuck|faults"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            some or all machines cannot start on {{ $labels.instance }} (condition: {{ $labels.about }})
          runbook: >-
            `vacnet health --json` on {{ $labels.instance }} shows what is wrong and how to fix it. To check
            the whole host, run `vacnet doctor` there.
      - alert: VacnetHostCrashes
        expr: vacnet_problems{about="crashes"} > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} keeps crashing or losing power, or its factory keeps crashing
          runbook: >-
            `vacnet health` on {{ $labels.instance }} shows whether the host or only the factory crashes. If
            the host crashes, its machines are lost, and after each boot the factory waits for an hour or
            more before it starts new ones. Read the last lines before the crash with `journalctl -b -1 -e`,
            and check the hardware's event log. When you have fixed the cause, run `systemctl restart
            vacnet` to end the wait.
      - alert: VacnetSuspect
        expr: vacnet_flag{flag="suspect"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            machines fail or find no work only on {{ $labels.instance }}, so that host now rarely starts
            them
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows which target is affected, and `vacnet machines
            --ended 20` shows how its machines ended. Run `vacnet doctor`, and check whether the host has a
            problem with its disk, network, container engine or /cvmfs. The host retries automatically, and
            returns to normal as soon as one machine succeeds.
      - alert: VacnetMachinesNotMade
        expr: increase(vacnet_machines_not_made_total[30m]) > 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} cannot create machines of {{ $labels.target }}, because something that
            they need is unavailable
          runbook: >-
            `vacnet events machine.not-made --tail 5` on {{ $labels.instance }} shows what is unavailable,
            such as an image, the user_data or Docker. vacnet retries automatically, at least every 10
            minutes.
      - alert: VacnetForeignDatagrams
        expr: >-
            sum by (instance)
            (rate(vacnet_gossip_rejected_datagrams_total{reason=~"key|tag|role"}[10m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} is dropping gossip that it cannot authenticate with any of its keys
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows the sender's address. If the sender is one of
            your hosts, it has an old key or belongs to another space. Compare the output of `vacnet key
            list` on both hosts. If the sender is not your host, block it in the firewall.
      - alert: VacnetGossipLost
        expr: increase(vacnet_gossip_kernel_dropped_datagrams_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} loses gossip datagrams before it can read them, so their data arrives
            late
          runbook: >-
            `vacnet doctor` on {{ $labels.instance }} shows whether net.core.rmem_max is too small, and how
            to raise it. If that value is large enough, the host is overloaded.
      - alert: VacnetStalls
        expr: increase(vacnet_loop_stalls_total[1h]) > 3
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            the factory on {{ $labels.instance }} stalls, because it gets too little processor time or its
            disk hangs
          runbook: >-
            `vacnet events loop.stalled --since 1h` on {{ $labels.instance }} shows when the factory
            stalled, and for how long. Run `vacnet doctor` to look for a cause. Then check the load with
            `uptime`, the memory with `free -h`, and the disk with `dmesg | tail`.
      - alert: VacnetDecisionsSlow
        expr: >-
            histogram_quantile(0.99, sum by (instance, le)
            (rate(vacnet_decision_seconds_bucket[10m]))) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            scheduling decisions on {{ $labels.instance }} take more than half a second
          runbook: >-
            `vacnet doctor` on {{ $labels.instance }} checks the host. The usual cause is that the host is
            overloaded. If the host is idle, report a bug, and attach the archive that `vacnet support`
            creates.
      - alert: VacnetFault
        expr: increase(vacnet_gossip_broken_datagrams_total[1h]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            a gossip datagram triggered a bug in vacnet on {{ $labels.instance }}; it was dropped, and the
            factory keeps working
          runbook: >-
            `vacnet support` on {{ $labels.instance }} creates an archive for a bug report. Also include the
            output of `journalctl -u vacnet | grep -A 30 datagram.broke` in your report.
      - alert: VacnetNoWork
        expr: >-
            min by (space, target) (vacnet_space_window_streak * on (job, instance) group_left
            (space) vacnet_build_info) >= 20
        for: 6h
        labels:
          severity: info
        annotations:
          summary: >-
            {{ $labels.target }} has had no work for hours, so the other targets use its processors
          runbook: >-
            `vacnet why {{ $labels.target }}` shows what the target's machines reported. Ask whoever manages
            its queue whether jobs are expected. If the queue will stay empty, stop the retries with `vacnet
            target hold {{ $labels.target }} --space --reason ...`.
      - alert: VacnetDrainedForLong
        expr: vacnet_flag{flag="draining"} == 1
        for: 3d
        labels:
          severity: info
        annotations:
          summary: >-
            {{ $labels.instance }} has been draining for three days
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows who drained the host, and why. Run `vacnet
            undrain` there to end the drain. That command does not end a drain that comes from the settings
            or from a downtime in GOCDB.
