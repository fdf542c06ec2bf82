package claims

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/messages"
)

const (
	// maxToken limits IDs and secrets, in bytes. DRBD accepts no longer secret.
	maxToken = 63
	// maxReportProblem limits Report.Problem, in bytes.
	maxReportProblem = 1000
)

// Limited returns the report as the control plane stores it: with values in their ranges, and a short problem on one line.
func (r Report) Limited() Report {
	r.Size = max(r.Size, 0)
	r.Percent = min(r.Percent, 100)
	if !isToken(r.Plain) {
		r.Plain = ""
	}
	short := messages.ShortenBytes(r.Problem, maxReportProblem)
	r.Problem = strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return ' '
		}
		return c
	}, short)
	return r
}

// isToken reports whether text is empty, or short and alphanumeric. A node passes its peer's secret to a program.
func isToken(text string) bool {
	return len(text) <= maxToken && !strings.ContainsFunc(text, func(c rune) bool {
		alphanumeric := unicode.IsLetter(c) || unicode.IsDigit(c)
		return c > unicode.MaxASCII || !alphanumeric
	})
}

func isNodeName(name string) bool { return len(validation.IsDNS1123Subdomain(name)) == 0 }

// hasValidNodes reports whether the primary is a node, and the secondary is either absent or another node.
func (r Replication) hasValidNodes() bool {
	if !isNodeName(r.Primary) || r.Primary == r.Secondary {
		return false
	}
	return r.Secondary == "" || isNodeName(r.Secondary)
}

// ValidateReplication checks the annotation ReplicationAnnotation, and the parts of a volume that must agree with it.
func ValidateReplication(v *corev1.PersistentVolume) field.ErrorList {
	if !Replicated(v) {
		return nil
	}
	r, err := parseReplication(v)
	unlisted := func(node string) bool { return !slices.Contains(CopiesOf(v), node) }
	var problem string
	switch {
	case err != nil:
		problem = "must be a JSON object: " + err.Error()
	case LocalNode(v) == "":
		problem = "is only for volumes of the driver " + LocalDriver
	case r.ID == "" || !isToken(r.ID) || !isToken(r.Secret):
		problem = fmt.Sprintf("must have an id, and id and secret must be at most %d letters and digits", maxToken)
	case r.Epoch == 0:
		problem = "must have an epoch"
	case !r.hasValidNodes():
		problem = "must name a node as the primary, and no node or another node as the secondary"
	case LocalNode(v) != r.Primary:
		problem = fmt.Sprintf("spec.nodeAffinity must name the primary, node %s: `wherry volume move` moves the volume", r.Primary)
	case v.DeletionTimestamp == nil && slices.ContainsFunc(r.Nodes(), unlisted):
		problem = fmt.Sprintf("the annotation %s must list the nodes %s", Copies, strings.Join(r.Nodes(), ","))
	default:
		return nil
	}
	return field.ErrorList{field.Invalid(replicationPath(), field.OmitValueType{}, problem)}
}

// ValidateReplicationUpdate refuses an update that rewinds a record, or changes it within an epoch, whoever writes it.
func ValidateReplicationUpdate(v, old *corev1.PersistentVolume) field.ErrorList {
	is, replicated := ReplicationOf(v)
	was, wasReplicated := ReplicationOf(old)
	verifies := was.Unverified != 0 && is.Unverified == was.Unverified
	var problem string
	switch {
	case !replicated || !wasReplicated:
		return nil
	case is.Epoch < was.Epoch:
		problem = fmt.Sprintf("the epoch may not fall from %d to %d: read the volume again", was.Epoch, is.Epoch)
	case is.ID != was.ID && was.Unverified == 0:
		problem = "the id is immutable"
	case is.Epoch == was.Epoch && is.Record != was.Record && !verifies:
		problem = "a change of the record must raise the epoch"
	default:
		return nil
	}
	return field.ErrorList{field.Forbidden(replicationPath(), problem)}
}

func replicationPath() *field.Path {
	return field.NewPath("metadata", "annotations").Key(ReplicationAnnotation)
}
