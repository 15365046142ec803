# Alert rules for Prometheus; docs/monitoring.md tells how to use them.
# They assume that the factories are scraped as job "vacnet".
#
# An alert is something to be done: its runbook is read by somebody who was asleep a minute ago, so it begins with
# a command and says where to type it. The summary says what goes on meanwhile, so that one knows whether it can
# wait. What a factory or the space fixes by itself is no alert. `critical` wants somebody now, `warning` today,
# `info` when there is time.
#
# `* on (job, instance) group_left (space) vacnet_build_info` adds the label `space`, which only that metric has: one
# Prometheus may scrape several spaces.
#
# After an edit: `python -m tools.pages` takes the texts over into docs/metrics.md. It reads plain and folded
# text (`>-`) alone.

groups:
  - name: vacnet
    rules:
      - alert: VacnetFactoryDown
        expr: up{job="vacnet"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            the factory on {{ $labels.instance }} does not answer: if it is down, running machines
            carry on, but nothing new starts
          runbook: >-
            `systemctl status vacnet` on {{ $labels.instance }}. If it failed with status 78:
            `vacnet config check` names the file and line. If it died for another reason: `journalctl
            -u vacnet -n 50`, then `systemctl restart vacnet`, which adopts every machine. If it
            is running, only its metrics are out of reach: `vacnet doctor`. If the host does not
            answer: fix the host; the others carry on without it
      - alert: VacnetRecordTrouble
        expr: vacnet_record_trouble == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write its record: running machines carry on, but nothing
            new starts
          runbook: >-
            `vacnet space` on {{ $labels.instance }} says why; usually the disk is full: `df -h
            /var/lib/vacnet`, make room, and it recovers by itself within seconds. Do not delete
            vacnet.db. If the disk is failing (`dmesg | tail`), repair or replace it; until then,
            outcomes of machines are kept in memory
      - alert: VacnetConflict
        expr: vacnet_flag{flag="conflict"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            two running factories have the name of {{ $labels.instance }}: running machines carry
            on, but neither factory starts new ones
          runbook: >-
            `vacnet space` on {{ $labels.instance }} shows the address of the other factory. The usual
            cause is a copied disk image: `systemctl stop vacnet` on the copy. Before you
            start it again, move its /var/lib/vacnet away and give it a name of its own in
            [factory]. The other factory starts machines again a minute later
      - alert: VacnetRestricted
        expr: vacnet_restricted == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} starts nothing new: its settings or its keys are bad
          runbook: >-
            `vacnet config check` on {{ $labels.instance }} names the file and line of each problem.
            Fix the file, or restore the previous one: an edit takes effect within seconds,
            without a restart
      - alert: VacnetIsolated
        expr: vacnet_flag{flag="isolated"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} has peers but hears none of them; it carries on alone
          runbook: >-
            `vacnet peers check` on {{ $labels.instance }}, as root, says why for each peer:
            firewall (UDP), key, name or route. No working time is lost meanwhile, and it recovers
            by itself once they are heard. If a peer is gone for good, run
            `vacnet peers remove NAME` on {{ $labels.instance }}
      - alert: VacnetFactorySilent
        expr: >-
            max by (space) (vacnet_space_factories{state="silent"} * on (job, instance) group_left
            (space) vacnet_build_info) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            silent factories in the space: {{ $value }}
          runbook: >-
            `vacnet factories` on any host names them. On each of them: `systemctl status vacnet`;
            if it is running, `vacnet peers check` there and on another host. If a host is gone for good,
            run `vacnet peers remove NAME` on any host, and on each whose peers file lists it
      - alert: VacnetBadFiles
        expr: vacnet_problems{about=~"settings|keys|peers|pipes|targets|metrics"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} has a problem with its {{ $labels.about }}, and carries on
            with what is good
          runbook: >-
            `vacnet space` on {{ $labels.instance }} names each problem, its line and what to do;
            `vacnet config check` lists all those in files. No restart is needed after an edit,
            unless it says so
      - alert: VacnetJobsDoNotStart
        expr: >-
            max by (space, about) (vacnet_problems{about=~"untaken|waiting"} * on (job, instance) group_left
            (space) vacnet_build_info) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            jobs wait and do not start: {{ $labels.about }}
          runbook: >-
            `vacnet health --space` on any host names the target, and says what to do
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
            most machines of {{ $labels.target }} fail on {{ $labels.instance }}
          runbook: >-
            `vacnet machines --ended 20` on {{ $labels.instance }} shows their messages, `vacnet
            logs MACHINE` what one wrote last. If they fail only on this host: fix it, or run `vacnet target
            hold {{ $labels.target }} --reason ...` there. If they fail on all hosts, the fault is the
            target's: tell those who run it. vacnet backs off by itself meanwhile
      - alert: VacnetNothingDone
        expr: >-
            max by (space, target) (max_over_time(vacnet_space_failing[10m]) * on (job, instance)
            group_left (space) vacnet_build_info) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            nothing gets done for {{ $labels.target }}: its machines go on failing wherever they are
            tried
          runbook: >-
            `vacnet why {{ $labels.target }}` on any host says where the last one failed; on that host
            `vacnet machines --ended 20` shows what it wrote. The usual cause is what all hosts of a
            site need: a proxy, a certificate, a file server. If the fault is not the site's, tell
            those who run the target, and stop trying it: `vacnet target hold
            {{ $labels.target }} --space --reason ...`
      - alert: VacnetNothingStarts
        expr: >-
            sum by (instance, about)
            (vacnet_problems{about=~"engine|cvmfs|credentials|memory|disk|overload|idle|stuck|faults"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            some or all machines cannot start on {{ $labels.instance }}: {{ $labels.about }}
          runbook: >-
            `vacnet health --json` on {{ $labels.instance }} says what is wrong and what to do;
            `vacnet doctor` there checks the whole host
      - alert: VacnetHostCrashes
        expr: vacnet_problems{about="crashes"} > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} crashes or loses power again and again, or only its factory does
          runbook: >-
            `vacnet health` on {{ $labels.instance }} says which. If it is the host, its machines are lost,
            and after each boot it waits for hours before it starts new ones: `journalctl -b -1 -e` shows
            the last lines before the crash; look at the hardware's event log, too. Once the cause is found,
            `systemctl restart vacnet` there ends that
      - alert: VacnetSuspect
        expr: vacnet_flag{flag="suspect"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: >-
            machines fail or find no work on {{ $labels.instance }}, but succeed on other hosts, so it
            rarely tries them
          runbook: >-
            `vacnet space` on {{ $labels.instance }} names the target; `vacnet machines --ended
            20` there shows their messages. Look for what this host lacks: `vacnet doctor`, disk,
            network, engine, /cvmfs. It tries again by itself, and drops the suspicion after the
            first machine that works
      - alert: VacnetMachinesNotMade
        expr: increase(vacnet_machines_not_made_total[30m]) > 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} cannot make machines of {{ $labels.target }}: something they
            need is missing
          runbook: >-
            `vacnet events machine.not-made --tail 5` on {{ $labels.instance }} says what: an
            image, user_data or the engine. vacnet tries again by itself, at least every 10
            minutes
      - alert: VacnetForeignDatagrams
        expr: >-
            sum by (instance)
            (rate(vacnet_gossip_rejected_datagrams_total{reason=~"key|tag|role"}[10m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            somebody sends {{ $labels.instance }} gossip that none of its keys can open; it is dropped
          runbook: >-
            `vacnet space` on {{ $labels.instance }} names the address. If the host is yours, its
            key is old (`vacnet key list` on both) or it belongs to another space. If not, block
            it in the firewall
      - alert: VacnetGossipLost
        expr: increase(vacnet_gossip_kernel_dropped_datagrams_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.instance }} loses datagrams before it can read them; their data
            arrives later
          runbook: >-
            `vacnet doctor` on {{ $labels.instance }}: either net.core.rmem_max is too small, and
            it says how to raise it, or the host is overloaded
      - alert: VacnetStalls
        expr: increase(vacnet_loop_stalls_total[1h]) > 3
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            the daemon on {{ $labels.instance }} stalls: it gets too little processor time, or its
            disk hangs
          runbook: >-
            `vacnet events loop.stalled --since 1h` on {{ $labels.instance }} says when and for
            how long, `vacnet doctor` what is known; then look at the load (`uptime`), the memory
            (`free -h`) and the disk (`dmesg | tail`)
      - alert: VacnetDecisionsSlow
        expr: >-
            histogram_quantile(0.99, sum by (instance, le)
            (rate(vacnet_decision_seconds_bucket[10m]))) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            decisions on {{ $labels.instance }} take over half a second
          runbook: >-
            `vacnet doctor` on {{ $labels.instance }}. If the host is overloaded, that is why; if
            it is idle, file a bug report with the archive that `vacnet support` makes
      - alert: VacnetFault
        expr: increase(vacnet_gossip_broken_datagrams_total[1h]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: >-
            a datagram hit a bug in vacnet on {{ $labels.instance }}; it was dropped and work goes
            on
          runbook: >-
            `vacnet support` on {{ $labels.instance }} makes an archive for a bug report; add what
            `journalctl -u vacnet | grep -A 30 datagram.broke` shows
      - alert: VacnetNoWork
        expr: >-
            min by (space, target) (vacnet_space_window_streak * on (job, instance) group_left
            (space) vacnet_build_info) >= 20
        for: 6h
        labels:
          severity: info
        annotations:
          summary: >-
            {{ $labels.target }} has had no work for hours; its processors go to the other targets
          runbook: >-
            `vacnet why {{ $labels.target }}` says what its machines wrote. Ask those who run its
            queue. If it will stay empty, stop trying it: `vacnet target hold {{ $labels.target }}
            --space --reason ...`
      - alert: VacnetDrainedForLong
        expr: vacnet_flag{flag="draining"} == 1
        for: 3d
        labels:
          severity: info
        annotations:
          summary: >-
            {{ $labels.instance }} has been draining for three days
          runbook: >-
            `vacnet space` on {{ $labels.instance }} says who drained it and why; `vacnet undrain`
            there ends it, unless the settings or a downtime in GOCDB drain the host
