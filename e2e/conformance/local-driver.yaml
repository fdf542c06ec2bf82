# The built-in driver, for the suite's flag -storage.testdriver.
StorageClass: {FromExistingClassName: local}
SnapshotClass: {FromName: true}
DriverInfo:
  Name: local.wherry.dev
  SupportedSizeRange: {Min: 32Mi, Max: 1Gi}
  SupportedFsType: {"": {}}
  StressTestOptions: {NumPods: 4, NumRestarts: 4}
  VolumeSnapshotStressTestOptions: {NumPods: 4, NumSnapshots: 5}
  Capabilities:
    persistence: true
    exec: true
    fsGroup: true
    multipods: true
    singleNodeVolume: true
    pvcDataSource: true
    snapshotDataSource: true
