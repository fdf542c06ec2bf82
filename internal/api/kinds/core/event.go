package core

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
)

// The maximum text lengths of an event in the newer form, which has a reporting
// controller.
const (
	maxEventText = 128
	maxEventNote = 1024
)

// Event returns the definition of the Event kind.
func Event() *api.Kind {
	doc := corev1.Event{}.SwaggerDoc()
	return &api.Kind{
		Version: "v1", Kind: "Event",
		Resource: "events", Singular: "event",
		CreateOnUpdate: true,
		ShortNames:     []string{"ev"},
		Namespaced:     true,
		Verbs:          api.AllVerbs(),
		New:            func() api.Object { return &corev1.Event{} },
		ValidName:      validEventName,
		Validate:       api.Check(validateEvent),
		Columns: append([]metav1.TableColumnDefinition{
			api.TextColumn("Last Seen", doc["lastTimestamp"]),
			api.TextColumn("Type", doc["type"]),
			api.TextColumn("Reason", doc["reason"]),
			api.TextColumn("Object", doc["involvedObject"]),
			wideText("Subobject", corev1.ObjectReference{}.SwaggerDoc()["fieldPath"]),
			wideText("Source", doc["source"]),
			api.TextColumn("Message", doc["message"]),
			wideText("First Seen", doc["firstTimestamp"]),
			wideText("Count", doc["count"]),
		}, metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name", Priority: 1,
			Description: api.NameColumn().Description}),
		Cells:      api.Row(eventCells),
		FieldNames: eventFields(),
		Fields:     api.Of(eventValues),
	}
}

func wideText(name, description string) metav1.TableColumnDefinition {
	c := api.TextColumn(name, description)
	c.Priority = 1
	return c
}

func eventFields() []string {
	return []string{
		"involvedObject.kind", "involvedObject.namespace", "involvedObject.name", "involvedObject.uid",
		"involvedObject.apiVersion", "involvedObject.resourceVersion", "involvedObject.fieldPath",
		"reason", "reportingComponent", "source", "type",
	}
}

func eventValues(e *corev1.Event) map[string]string {
	source := e.Source.Component
	source = cmp.Or(source, e.ReportingController)
	return map[string]string{
		"involvedObject.kind":            e.InvolvedObject.Kind,
		"involvedObject.namespace":       e.InvolvedObject.Namespace,
		"involvedObject.name":            e.InvolvedObject.Name,
		"involvedObject.uid":             string(e.InvolvedObject.UID),
		"involvedObject.apiVersion":      e.InvolvedObject.APIVersion,
		"involvedObject.resourceVersion": e.InvolvedObject.ResourceVersion,
		"involvedObject.fieldPath":       e.InvolvedObject.FieldPath,
		"reason":                         e.Reason,
		"reportingComponent":             e.ReportingController,
		"source":                         source,
		"type":                           e.Type,
	}
}

func eventCells(e *corev1.Event, now time.Time) []any {
	first := e.FirstTimestamp
	last := e.LastTimestamp
	if first.IsZero() {
		first = metav1.Time(e.EventTime)
	}
	count := int64(1)
	switch {
	case e.Series != nil:
		last = metav1.Time(e.Series.LastObservedTime)
		count = int64(e.Series.Count)
	case e.Count != 0:
		count = int64(e.Count)
	}
	seen := api.Age(first, now)
	if !last.IsZero() {
		seen = duration.HumanDuration(now.Sub(last.Time))
	}
	target := strings.ToLower(e.InvolvedObject.Kind)
	if e.InvolvedObject.Name != "" {
		target += "/" + e.InvolvedObject.Name
	}
	component := e.Source.Component
	host := e.Source.Host
	component = cmp.Or(component, e.ReportingController)
	host = cmp.Or(host, e.ReportingInstance)
	source := []string{component}
	if host != "" {
		source = append(source, host)
	}
	return []any{
		seen, e.Type, e.Reason, target, e.InvolvedObject.FieldPath, strings.Join(source, ", "),
		strings.TrimSpace(e.Message), api.Age(first, now), count, e.Name,
	}
}

// validateEvent checks the namespace and, for events in the newer form, which
// have an eventTime, all required fields.
func validateEvent(e *corev1.Event) field.ErrorList {
	errs := validateEventNamespace(e)
	if e.EventTime.IsZero() {
		return errs
	}
	at := field.NewPath("reportingComponent")
	errs = append(errs, api.Required(at, e.ReportingController)...)
	errs = append(errs, api.Invalid(at, e.ReportingController, utilvalidation.IsQualifiedName(e.ReportingController))...)
	for _, f := range []struct{ name, text string }{
		{"reportingInstance", e.ReportingInstance}, {"action", e.Action}, {"reason", e.Reason},
	} {
		errs = append(errs, api.Required(field.NewPath(f.name), f.text)...)
		if len(f.text) > maxEventText {
			errs = append(errs, field.Invalid(field.NewPath(f.name), "", fmt.Sprintf("can have at most %d characters", maxEventText)))
		}
	}
	if len(e.Message) > maxEventNote {
		errs = append(errs, field.Invalid(field.NewPath("message"), "", fmt.Sprintf("can have at most %d characters", maxEventNote)))
	}
	return errs
}

// validEventName allows all that a path can hold, because clients derive the name from the name of any object.
func validEventName(name string, prefix bool) []string {
	if len(name) > utilvalidation.DNS1123SubdomainMaxLength {
		return []string{utilvalidation.MaxLenError(utilvalidation.DNS1123SubdomainMaxLength)}
	}
	return api.PathSegmentName(name, prefix)
}

// validateEventNamespace checks that an event is in default if its object is cluster-scoped. An event in the older form must
// otherwise be in the namespace of its object.
func validateEventNamespace(e *corev1.Event) field.ErrorList {
	of := e.InvolvedObject.Namespace
	newer := !e.EventTime.IsZero()
	if e.Namespace == cmp.Or(of, metav1.NamespaceDefault) {
		return nil
	}
	allowedIfNewer := of != "" || e.Namespace == metav1.NamespaceSystem
	if newer && allowedIfNewer {
		return nil
	}
	return field.ErrorList{field.Invalid(field.NewPath("involvedObject", "namespace"), of, "does not match event.namespace")}
}
