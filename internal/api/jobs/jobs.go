// Package jobs has the annotations that the Job controller reads.
package jobs

// ReplaceDeletedPods makes a Job replace a deleted pod without a back-off, even if the pod succeeds, as a server does that exits with 0
// on SIGTERM. The value must be "true". `wherry compose` sets it.
const ReplaceDeletedPods = "compose.wherry.dev/replace-deleted-pods"
