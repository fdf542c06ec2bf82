// Package messages writes and reads the messages of Kubernetes' API that carry facts for which the API has no
// field: those of conditions, Events and container states. No other package takes such a message apart, so a
// change of wording stays within this package.
//
// The wording is that of Kubernetes, since people search for it and other programs match it. A message may quote
// any text of a tenant, a registry or a webhook, so a reader matches it from its beginning, and never searches it
// for a fact. Anyone who may write the object can still forge the whole message.
package messages

// The reasons of Events that one package records and another package looks for.
const (
	// FailedKillPod means that a node has failed to stop a pod's containers or to release its resources.
	FailedKillPod = "FailedKillPod"
	// FailedResourceClaimCreation means that a pod has not got the ResourceClaim of a template.
	FailedResourceClaimCreation = "FailedResourceClaimCreation"
)
