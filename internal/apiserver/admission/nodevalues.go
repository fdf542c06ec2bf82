package admission

import (
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// valueRule limits what a node writes into a field: a string, the strings of a list, or the keys of a map.
type valueRule struct {
	// bytes is the greatest length of a string.
	bytes int
	// syntax must match a string. Without it the string is free text, which is shortened and not refused: it may come
	// from a pod or from the firmware, and must not keep a status from being stored.
	syntax *regexp.Regexp
	// singleLine replaces the control characters of free text.
	singleLine bool
	// entries is the greatest length of a list or map, or 0 if it follows the number of pods, containers or volumes.
	entries int
	// anyQuantity accepts quantities beyond 64 bits.
	anyQuantity bool
	// checkedElsewhere is set if validation, or the check of the NodeWrite, limits the field's content.
	checkedElsewhere bool
}

// valueRules has a rule for every string in the Fields of NodeWrites, by "Type.field" or by the key of an annotation.
var valueRules = func() map[string]valueRule {
	matching := func(bytes int, syntax string) valueRule {
		return valueRule{bytes: bytes, syntax: regexp.MustCompile("^(" + syntax + ")$")}
	}
	name := matching(512, `[-\w./:]*`)
	names := name
	names.entries = 256
	// A pod's resources repeat its spec, which may have any number of them, of any size.
	podResources := name
	podResources.anyQuantity = true
	rules := map[string]valueRule{}
	for _, row := range []struct {
		rule   valueRule
		fields string
	}{
		// Together, the annotations leave others 64 KiB of the 256 KiB that an object may have.
		{matching(20, `-?\d*`), level.Annotation + " " + claims.LocalCapacity + " " + claims.SnapshotCount},
		{matching(108<<10, `(\d{1,5}/(TCP|UDP|SCTP),?)*`), assignment.PortsInUse},
		{matching(8<<10, `[0-9a-f:,]*`), assignment.MACAddresses},
		{matching(256, `[ -~]*`), claims.NoTrash},
		{matching(512, `[ -~]*`), claims.ReplicaSupport},
		{matching(44, `([A-Za-z0-9+/]{43}=)?`), claims.ReplicaKey},
		{matching(8<<10, `\{\PC*\}`), assignment.CSINodeIDs},
		{matching(claims.MaxUnclaimedBytes, `(\{\PC*\})?`), claims.UnclaimedAnnotation},
		{matching(4, `true`), claims.HasData},
		{matching(45, `[0-9a-fA-F.:]*`), "PodStatus.hostIP PodStatus.podIP HostIP.ip PodIP.ip"},
		{matching(16, `Pending|Running|Succeeded|Failed|Unknown`), "PodStatus.phase"},
		{matching(16, `True|False|Unknown`), "NodeCondition.status PodCondition.status"},
		{name, `NodeCondition.type NodeCondition.reason NodeRuntimeHandler.name
			PodStatus.reason PodCondition.type PodCondition.reason ContainerStatus.name ContainerStatus.stopSignal
			ContainerStateWaiting.reason ContainerStateTerminated.reason ResourceClaim.name ResourceClaim.request
			VolumeMountStatus.name VolumeMountStatus.recursiveReadOnly ResourceStatus.name ResourceHealth.health
			Event.type Event.reason Event.reportingComponent Event.reportingInstance EventSource.component EventSource.host
			LeaseSpec.holderIdentity OwnerReference.apiVersion OwnerReference.kind OwnerReference.name OwnerReference.uid`},
		{names, `NodeStatus.capacity NodeStatus.allocatable NodeStatus.declaredFeatures`},
		{podResources, `PodStatus.allocatedResources ContainerStatus.allocatedResources
			ResourceRequirements.limits ResourceRequirements.requests`},
		{valueRule{bytes: 256, singleLine: true}, `NodeSystemInfo.machineID NodeSystemInfo.systemUUID NodeSystemInfo.bootID
			NodeSystemInfo.kernelVersion NodeSystemInfo.osImage NodeSystemInfo.containerRuntimeVersion NodeSystemInfo.kubeletVersion
			NodeSystemInfo.kubeProxyVersion NodeSystemInfo.operatingSystem NodeSystemInfo.architecture`},
		// Every list of a Node needs a limit. The server refuses to apply an object with a very long list, and forgets its owners.
		{valueRule{bytes: 1024, singleLine: true, entries: 256}, "ContainerImage.names"},
		{valueRule{bytes: 1024, singleLine: true}, `ContainerStatus.imageID ContainerStatus.containerID
			ContainerStateTerminated.containerID ImageVolumeStatus.imageRef ResourceHealth.resourceID
			ObjectReference.kind ObjectReference.namespace ObjectReference.name ObjectReference.uid ObjectReference.apiVersion
			ObjectReference.resourceVersion ObjectReference.fieldPath`},
		{valueRule{bytes: 16 << 10}, `NodeCondition.message PodStatus.message PodCondition.message
			ContainerStatus.image ContainerStateWaiting.message ContainerStateTerminated.message VolumeMountStatus.mountPath
			ResourceHealth.message Event.message`},
		{valueRule{bytes: 16 << 10, entries: 4096}, "NodeStatus.volumesInUse"},
		{valueRule{entries: 256}, `NodeStatus.conditions NodeStatus.images NodeStatus.runtimeHandlers PodStatus.conditions
			PodStatus.hostIPs PodStatus.podIPs ObjectMeta.ownerReferences`},
		{valueRule{entries: 1024, checkedElsewhere: true}, "ObjectMeta.labels NodeSpec.taints CSINodeSpec.drivers"},
		{valueRule{checkedElsewhere: true}, `ObjectMeta.generateName ObjectMeta.finalizers NodeStatus.addresses
			PersistentVolumeClaimStatus.conditions PersistentVolumeClaimStatus.allocatedResourceStatuses
			CertificateSigningRequest.spec PodCertificateRequest.spec
			PodDisruptionBudgetStatus.disruptedPods PodDisruptionBudgetStatus.conditions`},
	} {
		for field := range strings.FieldsSeq(row.fields) {
			rules[field] = row.rule
		}
	}
	return rules
}()

// badValue is a value that breaks the rule of its field.
type badValue struct {
	field, value string
	want         string
}

// limitValues shortens the free text in the listed fields of obj, and refuses other values that break their rule. It accepts
// such a value if old has it too, since somebody else may have written it. old may be nil.
func (w NodeWrite) limitValues(obj, old api.Object) error {
	is := valueWalk{shorten: true}
	is.object(w, obj)
	if len(is.bad) == 0 {
		return nil
	}
	var was valueWalk
	if old != nil {
		was.object(w, old)
	}
	stored := map[badValue]bool{}
	for _, b := range was.bad {
		stored[b] = true
	}
	i := slices.IndexFunc(is.bad, func(b badValue) bool { return !stored[b] })
	if i < 0 {
		return nil
	}
	return fmt.Errorf("write %.64q into %s: %s", is.bad[i].value, is.bad[i].field, is.bad[i].want)
}

// valueWalk applies valueRules to an object.
type valueWalk struct {
	shorten bool // if it is not set, the object is only read
	bad     []badValue
}

func (v *valueWalk) object(w NodeWrite, obj api.Object) {
	for _, path := range w.Fields {
		v.value(fieldAt(reflect.ValueOf(obj).Elem(), path))
	}
}

// fieldAt returns the value at a path of NodeWrite.Fields, and its key in valueRules. A missing entry of a map is invalid.
func fieldAt(value reflect.Value, path string) (_ reflect.Value, field string) {
	path, key, isEntry := strings.Cut(strings.TrimSuffix(path, "]"), "[")
	for name := range strings.SplitSeq(path, ".") {
		for i, f := range fieldsOf(value.Type()) {
			if f.name == name {
				value = value.Field(i)
				field = f.key
				break
			}
		}
	}
	if isEntry {
		return value.MapIndex(reflect.ValueOf(key).Convert(value.Type().Key())), key
	}
	return value, field
}

// structField has a field's name in JSON, which may be empty, and its key in valueRules.
type structField struct{ name, key string }

// fieldsOf returns the fields of a struct by their index. It reads the tags of each type once.
var fieldsOf = func() func(reflect.Type) []structField {
	var known sync.Map
	return func(t reflect.Type) []structField {
		if fields, ok := known.Load(t); ok {
			return fields.([]structField)
		}
		var fields []structField
		for f := range t.Fields() {
			fields = append(fields, structField{name: jsonName(f), key: t.Name() + "." + jsonName(f)})
		}
		known.Store(t, fields)
		return fields
	}
}()

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

func (v *valueWalk) value(value reflect.Value, field string) {
	if !value.IsValid() || value.IsZero() {
		return
	}
	rule := valueRules[field]
	kind := value.Kind()
	collection := kind == reflect.Slice || kind == reflect.Map
	if collection && rule.entries > 0 && value.Len() > rule.entries {
		v.refuse(field, fmt.Sprint(value.Len(), " entries"), "the limit is %d", rule.entries)
	}
	switch {
	case rule.checkedElsewhere:
	case kind == reflect.String:
		v.text(value, field, rule)
	case kind == reflect.Pointer:
		v.value(value.Elem(), field)
	case kind == reflect.Slice:
		for i := range value.Len() {
			v.value(value.Index(i), field)
		}
	case kind == reflect.Map:
		for key, entry := range value.Seq2() {
			v.value(key, field)
			v.value(entry, field)
		}
	case value.Type() == reflect.TypeFor[resource.Quantity]():
		v.quantity(value.Interface().(resource.Quantity), field, rule)
	case kind == reflect.Struct:
		v.fields(value)
	}
}

func (v *valueWalk) fields(value reflect.Value) {
	for i, f := range fieldsOf(value.Type()) {
		if f.name != "" { // the fields of a time have no name
			v.value(value.Field(i), f.key)
		}
	}
}

func (v *valueWalk) quantity(q resource.Quantity, field string, rule valueRule) {
	switch size := q.AsApproximateFloat64(); {
	case q.Sign() < 0:
		v.refuse(field, fmt.Sprint(size), "a quantity must not be negative")
	case !rule.anyQuantity && size > math.MaxInt64:
		v.refuse(field, fmt.Sprint(size), "a quantity must fit into 64 bits")
	}
}

func (v *valueWalk) text(value reflect.Value, field string, rule valueRule) {
	text := value.String()
	switch {
	case rule.bytes == 0:
		v.refuse(field, text, "the field has no rule")
	case rule.syntax == nil:
		if short := rule.shortened(text); v.shorten && short != text {
			value.SetString(short)
		}
	case !utf8.ValidString(text):
		v.refuse(field, text, "it must be valid UTF-8")
	case len(text) > rule.bytes || !rule.syntax.MatchString(text):
		v.refuse(field, text, "it must have at most %d bytes and match %s", rule.bytes, rule.syntax)
	}
}

func (v *valueWalk) refuse(field, value, format string, args ...any) {
	v.bad = append(v.bad, badValue{field: field, value: value, want: fmt.Sprintf(format, args...)})
}

// shortened returns free text as it is stored.
func (r valueRule) shortened(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), r.bytes)], "")
	if !r.singleLine {
		return text
	}
	return strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return ' '
		}
		return c
	}, text)
}

// firstOfEachType returns a copy of conditions without repeated types. Controllers change only the first condition of a type, so
// a second Ready would keep a lost node or its pod ready.
func firstOfEachType[C any](conditions []C, typeOf func(C) string) []C {
	var out []C
	seen := map[string]bool{}
	for _, c := range conditions {
		if !seen[typeOf(c)] {
			out = append(out, c)
		}
		seen[typeOf(c)] = true
	}
	return out
}
