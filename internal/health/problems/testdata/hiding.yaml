# The pairs of faults in cases.yaml of which `wherry status` shows only one. Each entry says why that is right.
# "any" stands for all reasons.
- why: Without a leader, the state may be outdated.
  shown: [NoLeader, NoMajority]
  hidden: [any]
- why: What a node last reported is outdated while it is down or gone.
  shown: [NodeLost, NodeNotReady, NoNodes, ClaimLost]
  hidden: [ClockSkew, DiskPressure, DiskUnwritable, MemoryPressure, NodeFault, PIDPressure, VolumeDirFull, VolumeDirMissing, NodeLost]
- why: A claim is in one state at a time, and its backups need its data.
  shown: &claimDown [NodeLost, NoNodes, VolumeDirMissing, ClaimLost, ClaimPending, MissingClaim, RestoreFailed, TransferFailed,
    ClaimBlocked, ClaimSuspended, ClaimWaiting, ClaimAwaitsChoice, ClaimAwaitsNode, ClaimOfOtherVersion]
  hidden: [ClaimCannotGrow, ClaimDamaged, ClaimFull, ClaimLost, RestoreFailed, TransferFailed, BackupFailed, DrillFailed, NoBackups,
    ClaimDegraded, ClaimPinned, ClaimSuspended, ClaimWaiting, NoFailover, ClaimAwaitsChoice, ClaimAwaitsNode, ClaimOfOtherVersion]
- why: A pod without its claim does not get as far as its containers.
  shown: *claimDown
  hidden: [CrashLoop, ImagePull, InvalidConfig, MissingConfig, MissingData, NodeCordoned, NotReady, NotStarting, OutOfMemory,
    Unschedulable, WaitingForService]
- why: A claim that is being deleted has only that problem.
  shown: [StuckTerminating]
  hidden: [ClaimCannotGrow, ClaimDamaged, ClaimLost, ClaimPending, NoBackups, RestoreFailed, TransferFailed,
    ClaimDegraded, ClaimPinned, ClaimSuspended, ClaimWaiting, NoFailover, ClaimAwaitsChoice, ClaimAwaitsNode, ClaimOfOtherVersion]
- why: The copies of a replicated claim wait for their nodes.
  shown: [NodeNotReady]
  hidden: [ClaimDegraded, ClaimSuspended]
- why: A claim that waits for the answer of a node is a consequence of that node's problem.
  shown: [NodeNotReady]
  hidden: [ClaimAwaitsNode]
- why: The first case has three members, and two members are a problem with the same remedy.
  shown: [MemberLost, TwoMembers, ClaimPinned]
  hidden: [NoFailover]
- why: Programs fail, and volumes get errors, if they cannot write.
  shown: [ClaimDamaged, ClaimFull, DiskUnwritable]
  hidden: [ClaimDamaged, CrashLoop, InvalidConfig, NotReady, NotStarting, Unschedulable]
- why: A rollout is stuck because its pods fail, and a Service without a ready pod has no ports to compare.
  shown: [any]
  hidden: [RolloutStuck, NoEndpoints]
- why: A stuck rollout quotes the failure of its pods.
  shown: [RolloutStuck]
  hidden: [CrashLoop, NotReady]
- why: These faults take the claim from its pod, or the pod from its node, and only a claim in use is measured.
  shown: [ImagePull, MissingConfig, NodeCordoned, PodsRefused, ScaledToZero, Unschedulable]
  hidden: [ClaimFull]
- why: A workload that names an unknown node gets no lasting pods.
  shown: [Unschedulable, NodeCordoned]
  hidden: [NodeCordoned, NotStarting, Unschedulable]
- why: A stopped workload matters only while an Ingress leads to it, and has no stale conditions.
  shown: [InvalidIngress, NoEndpoints, PodsRefused, RolloutStuck, WebhookDown]
  hidden: [ScaledToZero]
- why: An Ingress that is not served needs neither an address nor a certificate.
  shown: [InvalidIngress]
  hidden: [CertificateExpired, CertificateExpiring, CertificateMissing, NoAddress]
- why: The two faults contradict each other.
  shown: [CertificateExpired, CertificateExpiring, BackupFailed, BackupNotConsistent, BackupOverdue, DrillFailed]
  hidden: [CertificateMissing, BackupOverdue, NoBackups]
- why: A Job that has ended creates no pods, and these CronJobs have run or are held up by their pod.
  shown: [JobFailed, ImagePull]
  hidden: [PodsRefused, CronJobMissed]
- why: A node that sends heartbeats is not awaited.
  shown: [ClaimFull, ClockSkew]
  hidden: [NodeLost]
- why: A purge would not help a claim that gets no volume anyway, or whose pod may not run on the node.
  shown: [ClaimPending, NodeCordoned, StuckTerminating, Unschedulable]
  hidden: [ClaimBlocked]
- why: Claims on two nodes can be brought together only while both nodes are ready.
  shown: [NodeNotReady]
  hidden: [Unschedulable]
