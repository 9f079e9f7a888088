# Alerts for Prometheus. Add this file to `rule_files` in prometheus.yml, and name each scrape job after its service:
# flaredb, chainfire, flashdns, lightningstor, fiberlb, prismnet, plasmavmc, photon-join. Each alert says what to do.
groups:
  - name: photoncloud
    rules:
      - alert: ProcessDown
        expr: up{job=~"flaredb|chainfire|flashdns|lightningstor|fiberlb|prismnet|plasmavmc|photon-join"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} does not answer"
          description: "Start the process, and read the end of its log. `photon status` shows what else is down."

      - alert: FewOpenFilesLeft
        expr: process_open_fds{job=~"flaredb|chainfire|flashdns|lightningstor|fiberlb|prismnet|plasmavmc|photon-join"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} will soon refuse connections"
          description: "Raise LimitNOFILE= of its systemd unit, and restart it."

      - alert: NoLeader
        expr: etcd_server_has_leader{job="chainfire"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "ChainFire at {{ $labels.instance }} has no leader, so nothing can be written"
          description: "`chainfire status` shows which nodes are down. Start them until a majority is up."

      - alert: ShortOfSpace
        expr: flaredb_short_of_space == 1 or chainfire_short_of_space == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} has too little free disk space for writes"
          description: "Free or enlarge the disk; writes resume by themselves. See `Full disk` in docs/operations/health.md."

      - alert: DiskFillsUp
        expr: >-
          flaredb_disk_free_bytes / flaredb_disk_bytes < 0.1
          or chainfire_disk_free_bytes / chainfire_disk_bytes < 0.1
          or lightningstor_disk_free_bytes / lightningstor_disk_size_bytes < 0.1
          or plasmavmc_disk_free_bytes / plasmavmc_disk_size_bytes < 0.1
          or plasmavmc_pool_free_bytes / plasmavmc_pool_size_bytes < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.job }} at {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: "Enlarge the disk, or delete what is not needed. For LightningSTOR, you can also add a disk. For PlasmaVMC, you can also move instances to other machines: `photon vm move`."

      - alert: ReplicaQuarantined
        expr: flaredb_quarantined == 1 or chainfire_quarantined == 1
        labels: { severity: critical }
        annotations:
          summary: "The data of {{ $labels.job }} at {{ $labels.instance }} is damaged, hangs on reads or differs from that of other nodes"
          description: "`photon doctor` shows the cause. See `Quarantine` in docs/operations/health.md."

      - alert: ReplicaWasDamaged
        expr: flaredb_damaged_copies > 0 or chainfire_damaged_copies > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} has recovered from damaged files"
          description: "Check its disk, then move the files that `photon doctor` names out of the data directory. See docs/operations/damage.md."

      - alert: RecordsAreOld
        expr: flashdns_stale_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "FlashDNS at {{ $labels.instance }} has not reached the metadata store for {{ $value | humanizeDuration }}"
          description: "It answers with the records that it has. See what is wrong with FlareDB or ChainFire."

      - alert: DnssecSignaturesExpireSoon
        expr: (flashdns_signature_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: { severity: critical }
        annotations:
          summary: "DNSSEC signatures at {{ $labels.instance }} expire in {{ $value | humanizeDuration }}"
          description: "They are not being refreshed. Check the metadata store, the sealing keys and `photon dns zone list`."

      - alert: RequestsFail
        expr: >-
          sum by (job, instance) (rate(lightningstor_s3_requests_total{status="5xx"}[5m]))
          / sum by (job, instance) (rate(lightningstor_s3_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "LightningSTOR at {{ $labels.instance }} fails {{ $value | humanizePercentage }} of all S3 requests"
          description: "`photon status` shows whether the metadata store or other processes are down. Then read the log."

      - alert: DiskDoesNotAnswer
        expr: max by (job, state) (lightningstor_disks{state!="answering"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "LightningSTOR: {{ $value }} disks are {{ $labels.state }}"
          description: "`photon storage disk list` names them. Start their processes. If a disk has failed or is lost, replace it and remove the old one; `photon status` says how."

      - alert: DiskTakesNoData
        expr: lightningstor_disk_full == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Disk {{ $labels.disk }} of LightningSTOR at {{ $labels.instance }} is full"
          description: "Add a disk, or delete objects. Their room is free again after `disks.grace_s` and a few minutes."

      - alert: DiskIsFailing
        expr: >-
          increase(lightningstor_disk_errors_total[1h]) > 0
          or increase(lightningstor_disk_damaged_blocks_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Disk {{ $labels.disk }} of LightningSTOR at {{ $labels.instance }} fails or damages data"
          description: "Damaged data is repaired from other disks. If this happens again, replace the disk: `photon storage disk drain` empties it first."

      - alert: DataNotRepaired
        expr: increase(lightningstor_disk_unrepairable_blocks_total[2h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "LightningSTOR at {{ $labels.instance }} could not repair a block"
          description: "`photon storage doctor` names the objects that lack data. If it names none, the block was left by an upload that broke off."

      - alert: DeletedDataStays
        expr: lightningstor_sweep_late_seconds > 3600
        labels: { severity: warning }
        annotations:
          summary: "LightningSTOR could not free the room of deleted objects for {{ $value | humanizeDuration }}"
          description: "It needs every disk to answer. `photon storage disk list` shows which one does not: start its process, or remove the disk."

      - alert: PoolHasNoMember
        expr: >-
          sum by (job, instance, pool) (fiberlb_members{state=~"down|ejected"})
          unless sum by (job, instance, pool) (fiberlb_members{state=~"up|unchecked"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "FiberLB at {{ $labels.instance }} finds no member of pool {{ $labels.pool }} up"
          description: "`photon lb show NAME` says why each member is down; `photon lb pool list --output json` has the pool's name."

      - alert: BalancedRequestsFail
        expr: >-
          sum by (job, instance, listener) (rate(fiberlb_failures_total{reason!~"client_.*|request_refused"}[5m]))
          / sum by (job, instance, listener) (rate(fiberlb_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "FiberLB at {{ $labels.instance }} gets no answer to {{ $value | humanizePercentage }} of the requests of listener {{ $labels.listener }}"
          description: "`fiberlb_failures_total` has the reasons, and `photon lb show NAME` says how the members are."

      - alert: RouterSendsNoClients
        expr: fiberlb_router_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Router {{ $labels.router }} sends no clients to FiberLB at {{ $labels.instance }}"
          description: "`photon node list --service lb` says why."

      - alert: CertificateDoesNotCome
        expr: max by (job, state) (fiberlb_acme_certificates{state!="ok"}) > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "FiberLB: no CA signs {{ $value }} certificates ({{ $labels.state }})"
          description: "`photon lb certificate list` says why. If ACME is disabled, run `photon lb acme enable`."

      - alert: NetworkPacketsFail
        expr: increase(prismnet_dropped_packets_total{reason="failed"}[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The kernel of {{ $labels.instance }} cannot handle some packets of networks"
          description: "The log of prismnet there says which tables or interfaces are in trouble."

      - alert: PortHasTooManyFlows
        expr: increase(prismnet_dropped_packets_total{reason="too_many_flows"}[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A port on {{ $labels.instance }} has as many flows as it may have, and gets no new connections"
          description: "Look for a guest there that scans others or is flooded. It gets new flows as others end."

      - alert: InstanceHasFailed
        expr: plasmavmc_instances{state="failed"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} instances at {{ $labels.instance }} are not as they are wanted"
          description: "`photon vm list` names them, and `photon vm show NAME` says why."

      - alert: InstanceIsUnprotected
        expr: plasmavmc_unprotected_instances > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} instances at {{ $labels.instance }} could not fail over"
          description: "`photon doctor` names them and the cause. Start the node of their replicas, or add a node with free space."

      - alert: InstanceBackupFails
        expr: plasmavmc_failed_backups > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The scheduled backups of {{ $value }} instances at {{ $labels.instance }} fail"
          description: "`photon doctor` names them, and `photon vm show NAME` has the error."

      - alert: StoragePoolIsUnavailable
        expr: plasmavmc_pool_available == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Storage pool {{ $labels.pool }} at {{ $labels.instance }} is unavailable"
          description: "`photon node pools` gives the reason. Mount or repair its file system."

      - alert: GuestsCrash
        expr: increase(plasmavmc_crashes_total[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "Guests at {{ $labels.instance }} have crashed {{ $value | humanize }} times in 15 minutes"
          description: "The log of plasmavmc there names them. If nobody has killed them, see whether the machine has enough memory."

      - alert: NoRoomForInstances
        expr: >-
          sum by (job) (plasmavmc_memory_free_bytes) / sum by (job) (plasmavmc_memory_bytes) < 0.1
          or sum by (job) (plasmavmc_volumes_free_bytes) / sum by (job) (plasmavmc_volumes_bytes) < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The machines of PlasmaVMC have {{ $value | humanizePercentage }} of their memory or of their room for volumes left"
          description: "Add a machine, or delete what nobody needs. `photon node list --service vm` shows what each one has left."

      - alert: CloudError
        expr: max by (kind, subject) (photon_join_problems{severity="error"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.subject }} has a problem of kind {{ $labels.kind }}"
          description: "`photon doctor` shows the details and the fix. See docs/operations/problems.md."

      - alert: CloudWarning
        expr: max by (kind, subject) (photon_join_problems{severity="warning"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.subject }} has a problem of kind {{ $labels.kind }}"
          description: "`photon doctor` shows the details and the fix. See docs/operations/problems.md."

      - alert: ProblemChecksStuck
        expr: photon_join_problems_age_seconds > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The voter at {{ $labels.instance }} has stopped checking for problems"
          description: "Read `photon logs photon-join` on that node, and check its disk."

      - alert: BackupIsOld
        expr: time() - max(photon_join_last_backup_timestamp_seconds) > 2 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cloud has no backup from the last two days"
          description: "`photon backup schedules` shows the last results. Raise this limit if backups are less frequent than daily."

      - alert: NodeCertificateExpires
        expr: min by (node) (photon_join_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "A certificate of node {{ $labels.node }} expires within three days"
          description: "`photon logs photon-join` on that node shows why it is not renewed."
