package ui

import (
	"context"
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/report"
)

// maxObjects limits each list.
const maxObjects = 3000

// A tone is the CSS class that colors a state. The severities of problems are tones too.
const (
	toneOK       = "ok"
	toneIdle     = "idle"
	toneWarning  = report.Warning
	toneCritical = report.Critical
)

// view reads the cluster for one page, and is the data of its template. A request that fails leaves a
// note and an empty result, so that the rest of the page is still shown.
type view struct {
	clients *Clients
	Title   string
	Status  *wherryv1.GetStatusResponse
	// Notes say what the page lacks.
	Notes []string
	// Page is the result of the page's filler.
	Page any
}

// noteError shows an error on the page, unless it is nil. Objects that the user may not read are
// simply left out.
func (v *view) noteError(err error) {
	if err != nil && !apierrors.IsForbidden(err) && !errors.Is(err, apierr.ErrForbidden) {
		v.note(err.Error())
	}
}

func (v *view) note(text string) {
	if !slices.Contains(v.Notes, text) {
		v.Notes = append(v.Notes, text)
	}
}

// tone returns the severity of an object's own problem, or otherwise if it has none.
func (v *view) tone(kind, namespace, name, otherwise string) string {
	for _, p := range v.Status.GetProblems() {
		o := p.GetObject()
		aboutObject := o.GetKind() == kind && o.GetNamespace() == namespace && o.GetName() == name
		if aboutObject && !p.GetSilenced() {
			return report.Severity(p.GetSeverity())
		}
	}
	return otherwise
}

// history returns the usage of an object or, if that is nil, of all nodes and claims.
func (v *view) history(ctx context.Context, of *wherryv1.Subject) *wherryv1.GetUsageResponse {
	resp, err := v.clients.Status.GetUsage(ctx, &wherryv1.GetUsageRequest{Subject: of})
	v.noteError(err)
	return resp
}

// explain returns the chains from an object to the causes of its troubles.
func (v *view) explain(ctx context.Context, resource, namespace, name string) []*wherryv1.Chain {
	request := &wherryv1.ExplainObjectRequest{Resource: resource, Namespace: namespace, Name: name}
	resp, err := v.clients.Status.ExplainObject(ctx, request)
	v.noteError(err)
	return resp.GetChains()
}

// lister is the method List of a typed client.
type lister[P any] func(context.Context, metav1.ListOptions) (P, error)

// listPointer is a pointer to a list, such as *corev1.PodList.
type listPointer[L any] interface {
	*L
	GetContinue() string
}

// list returns the first maxObjects objects of a list, or none after an error.
func list[L any, P listPointer[L]](ctx context.Context, v *view, get lister[P], options metav1.ListOptions) P {
	options.Limit = maxObjects
	result, err := get(ctx, options)
	if err != nil {
		v.noteError(err)
		return new(L)
	}
	if result.GetContinue() != "" {
		const advice = "`wherry ui -n NAMESPACE` shows one namespace"
		v.note(fmt.Sprintf("only the first %d objects of a kind are shown; %s", maxObjects, advice))
	}
	return result
}

// unfiltered selects all objects.
var unfiltered metav1.ListOptions

func withField(field, value string) metav1.ListOptions {
	return metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(field, value).String()}
}
