package messages

import (
	"fmt"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// QuotaExceeded says that a request would exceed a ResourceQuota. The lists have entries such as "cpu=2".
func QuotaExceeded(quota string, requested, used, limited []string) string {
	return fmt.Sprintf("exceeded quota: %s, requested: %s, used: %s, limited: %s",
		quota, strings.Join(requested, ","), strings.Join(used, ","), strings.Join(limited, ","))
}

// QuotaUnspecified says that a pod lacks the requests or limits that a ResourceQuota counts.
func QuotaUnspecified(quota, missing string) string {
	return fmt.Sprintf("failed quota: %s: must specify %s", quota, missing)
}

// WebhookFailed says that an admission webhook gave no valid answer.
func WebhookFailed(webhook string, cause error) string {
	return fmt.Sprintf("failed calling webhook %q: %v", webhook, cause)
}

// Refusal is the reason for which admission has refused an object. It is empty for all other reasons.
type Refusal struct {
	// Quota is the ResourceQuota that has refused the object. Exceeded means that the quota is used up.
	Quota    string
	Exceeded bool
	// Webhook is the webhook that could not be called.
	Webhook string
}

// refusalPrefix matches what a controller and the API server write before a reason. Later parts of a message may
// quote a tenant's strings.
const refusalPrefix = `^(?:[-.\w ]+(?:"[-\w]+")?: )?(?:[.\w]+ "[-.\w]*" is forbidden: |Internal error occurred: )?`

var (
	quotaRefusal   = lazyregexp.New(refusalPrefix + `(exceeded|failed) quota: ([-.\w]+)`)
	webhookFailure = lazyregexp.New(refusalPrefix + `failed calling webhook "([^"]+)"`)
)

// ParseRefusal reads the message of an Event FailedCreate, or of the condition ReplicaFailure.
func ParseRefusal(message string) Refusal {
	var r Refusal
	if match := quotaRefusal().FindStringSubmatch(message); match != nil {
		r.Quota = match[2]
		r.Exceeded = match[1] == "exceeded"
	}
	if match := webhookFailure().FindStringSubmatch(message); match != nil {
		r.Webhook = match[1]
	}
	return r
}
