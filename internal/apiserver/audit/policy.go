package audit

import (
	"errors"
	"fmt"
	"os"

	auditapi "k8s.io/apiserver/pkg/apis/audit"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/apis/audit/validation"
	kubeaudit "k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/audit/policy"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
)

// Level is how much of a request is recorded.
type Level = auditapi.Level

// The levels. Each level includes the previous level.
const (
	None            = auditapi.LevelNone
	Metadata        = auditapi.LevelMetadata
	Request         = auditapi.LevelRequest
	RequestResponse = auditapi.LevelRequestResponse
)

// Group is the API group of policies and events.
const Group = "audit.k8s.io/v1"

// Policy determines what is recorded. The first rule that matches a request
// applies. A request that matches no rule is not recorded.
type Policy struct {
	rules kubeaudit.PolicyRuleEvaluator
}

// AllMetadata returns the default policy, which records the metadata of all
// requests.
func AllMetadata() *Policy {
	return &Policy{policy.NewPolicyRuleEvaluator(&auditapi.Policy{
		Rules:      []auditapi.PolicyRule{{Level: Metadata}},
		OmitStages: []auditapi.Stage{auditapi.StageRequestReceived},
	})}
}

// ReadPolicy reads a policy file.
func ReadPolicy(file string) (*Policy, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the audit policy: %w", err)
	}
	p, err := ParsePolicy(text)
	if err != nil {
		return nil, fmt.Errorf("audit policy %s: %w", file, err)
	}
	return p, nil
}

// ParsePolicy parses and validates a Policy in YAML or JSON. Unlike Kubernetes' loader it
// refuses unknown fields, because a misspelled field would make its rule match more requests.
func ParsePolicy(text []byte) (*Policy, error) {
	var file auditv1.Policy
	if err := yaml.UnmarshalStrict(text, &file); err != nil {
		return nil, err
	}
	if file.APIVersion != Group || file.Kind != "Policy" {
		return nil, fmt.Errorf("apiVersion, kind: got %s %s, must be %s Policy", file.APIVersion, file.Kind, Group)
	}
	if len(file.Rules) == 0 {
		return nil, errors.New("rules: there must be at least one")
	}
	var p auditapi.Policy
	if err := auditv1.Convert_v1_Policy_To_audit_Policy(&file, &p, nil); err != nil {
		return nil, err
	}
	if errs := validation.ValidatePolicy(&p); len(errs) > 0 {
		return nil, errs.ToAggregate()
	}
	return &Policy{policy.NewPolicyRuleEvaluator(&p)}, nil
}

// decide returns how a request is recorded. t is nil for a non-resource path.
func (p *Policy) decide(u api.User, verb string, t *api.Target, path string) kubeaudit.RequestAuditConfig {
	request := authorizer.AttributesRecord{
		User: &user.DefaultInfo{Name: u.Name, Groups: u.Groups},
		Verb: verb,
		Path: path,
	}
	if t != nil {
		request.ResourceRequest = true
		request.APIGroup = t.Group
		request.Resource = t.Resource
		request.Subresource = t.Subresource
		request.Namespace = t.Namespace
		request.Name = t.Name
	}
	return p.rules.EvaluatePolicyRule(request)
}
