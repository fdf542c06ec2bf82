package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	authenticationv1 "k8s.io/api/authentication/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kjson "sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

// The values of WriteOptions.FieldValidation. Empty means ValidateWarn.
const (
	ValidateIgnore = metav1.FieldValidationIgnore
	ValidateWarn   = metav1.FieldValidationWarn
	ValidateStrict = metav1.FieldValidationStrict
)

// NewBody returns an empty object for a request body of the given kind: a kind of the table, or the
// body of a subresource (Scale, Binding, Eviction, TokenRequest).
func (t *Kinds) NewBody(gvk schema.GroupVersionKind) (Object, bool) {
	if k, ok := t.byGVK[gvk]; ok {
		return k.New(), true
	}
	switch gvk.GroupVersion().String() + "/" + gvk.Kind {
	case "autoscaling/v1/Scale":
		return &autoscalingv1.Scale{}, true
	case "v1/Binding":
		return &corev1.Binding{}, true
	case "policy/v1/Eviction":
		return &policyv1.Eviction{}, true
	case "authentication.k8s.io/v1/TokenRequest":
		return &authenticationv1.TokenRequest{}, true
	}
	return nil, false
}

// Body returns the kind of a subresource's body. If the subresource specifies no version, the body
// has the parent's group and version.
func (k *Kind) Body(s Subresource) schema.GroupVersionKind {
	gvk := schema.GroupVersionKind{Group: s.Group, Version: s.Version, Kind: s.Kind}
	if gvk.Version == "" {
		gvk.Group = k.Group
		gvk.Version = k.Version
	}
	gvk.Kind = cmp.Or(gvk.Kind, k.Kind)
	return gvk
}

// DecodeJSON, DecodeYAML and DecodeProtobuf decode a request body into an object. The body must be
// of kind want or specify no kind. With ValidateStrict, unknown and duplicate fields are an error;
// with ValidateWarn, they are returned as warnings. Errors are of kind apierr BadRequest and have
// the same text as in Kubernetes.

// DecodeJSON decodes a JSON body; see above.
func DecodeJSON(body []byte, want schema.GroupVersionKind, into runtime.Object, validation string) ([]string, error) {
	return decodeText(body, nil, want, into, validation)
}

// DecodeYAML decodes a YAML body; see above.
func DecodeYAML(body []byte, want schema.GroupVersionKind, into runtime.Object, validation string) ([]string, error) {
	asJSON, err := safeyaml.ToJSON(body)
	if err != nil {
		return nil, cannotDecode(body, schema.GroupVersionKind{}, want, err)
	}
	return decodeText(asJSON, body, want, into, validation)
}

// DecodeProtobuf decodes a Kubernetes protobuf document; see above. It ignores unknown fields,
// because protobuf does not contain their names.
func DecodeProtobuf(body []byte, want schema.GroupVersionKind, into runtime.Object) error {
	m, ok := into.(message)
	if _, dynamic := into.(*Dynamic); dynamic || !ok {
		return apierr.UnsupportedMediaType("the body of the request was in an unknown format - accepted media types include: %s, %s",
			MediaJSON, MediaYAML)
	}
	got, raw, err := unwrapProtobuf(body)
	if err != nil {
		return cannotDecode(body, got, want, err)
	}
	if err := SameKind(got, want); err != nil {
		return err
	}
	if err := unmarshalMessage(raw, m, safejson.MaxItems); err != nil {
		return cannotDecode(body, named(got, want), want, err)
	}
	into.GetObjectKind().SetGroupVersionKind(named(got, want))
	return nil
}

// Decode decodes a body of one of the media types defined in this package.
func Decode(mediaType string, body []byte, want schema.GroupVersionKind, into runtime.Object, validation string) ([]string, error) {
	switch mediaType {
	case MediaJSON:
		return DecodeJSON(body, want, into, validation)
	case MediaYAML:
		return DecodeYAML(body, want, into, validation)
	case MediaProtobuf:
		return nil, DecodeProtobuf(body, want, into)
	}
	return nil, apierr.UnsupportedMediaType("the body of the request was in an unknown format - accepted media types include: %s, %s, %s",
		MediaJSON, MediaYAML, MediaProtobuf)
}

// decodeText decodes JSON. original is the YAML from which it was converted, or nil.
func decodeText(body, original []byte, want schema.GroupVersionKind, into runtime.Object, validation string) ([]string, error) {
	meta, plain := into.GetObjectKind().(*metav1.TypeMeta)
	_, custom := into.(json.Unmarshaler)
	startsEmpty := plain && *meta == metav1.TypeMeta{}
	reportsSkippedFields := !custom && validation != ValidateIgnore
	plain = startsEmpty && reportsSkippedFields
	warnings, err := Unmarshal(body, original, into, validation)
	// The object already has the body's kind, unless decoding failed or skipped a field: "Kind" also names the kind.
	if !plain || err != nil || len(warnings) > 0 {
		meta = &metav1.TypeMeta{}
		if err := json.Unmarshal(body, meta); err != nil {
			err = fmt.Errorf("couldn't get version/kind; json parse error: %w", err)
			return nil, cannotDecode(body, schema.GroupVersionKind{}, want, err)
		}
	}
	got := schema.FromAPIVersionAndKind(meta.APIVersion, meta.Kind)
	if err := SameKind(got, want); err != nil {
		return nil, err
	}
	if err != nil {
		return nil, cannotDecode(body, named(got, want), want, err)
	}
	into.GetObjectKind().SetGroupVersionKind(named(got, want))
	return warnings, nil
}

// Unmarshal decodes JSON in the same way as Kubernetes: field names are case-sensitive, and
// integers remain integers. original is the YAML from which the JSON was converted, or nil.
// Depending on validation, unknown and duplicate fields are ignored, returned as warnings, or cause
// a *StrictError.
func Unmarshal(body, original []byte, into any, validation string) (warnings []string, err error) {
	if validation == ValidateIgnore {
		if err := checkJSON(body, into); err != nil {
			return nil, err
		}
		return nil, kjson.UnmarshalCaseSensitivePreserveInts(body, into)
	}
	var strict []error
	if original != nil {
		if _, err := yaml.YAMLToJSONStrict(original); err != nil {
			strict = append(strict, errors.New(messages.ShortenBytes(err.Error(), 64<<10))) // it names every duplicate
		}
	}
	more, err := UnmarshalStrict(body, into)
	if err != nil {
		return nil, err
	}
	return Strictness(append(strict, more...), validation)
}

// Strictness handles the unknown and duplicate fields found during decoding: depending on
// validation, it ignores them, returns them as warnings, or returns a *StrictError.
func Strictness(found []error, validation string) (warnings []string, err error) {
	if len(found) == 0 || validation == ValidateIgnore {
		return nil, nil
	}
	found = apierr.First(found)
	if validation == ValidateStrict {
		return nil, &StrictError{runtime.NewStrictDecodingError(found)}
	}
	for _, e := range found {
		warnings = append(warnings, e.Error())
	}
	return warnings, nil
}

// StrictError reports unknown and duplicate fields under ValidateStrict.
type StrictError struct{ err error }

// Error returns the same text as Kubernetes, "strict decoding error: unknown field …".
func (e *StrictError) Error() string { return e.err.Error() }

// Unwrap returns the error that runtime.IsStrictDecodingError recognizes.
func (e *StrictError) Unwrap() error { return e.err }

// named returns the kind of a body, with missing parts taken from want.
func named(got, want schema.GroupVersionKind) schema.GroupVersionKind {
	got.Kind = cmp.Or(got.Kind, want.Kind)
	if got.Version == "" {
		got.Group = want.Group
		got.Version = want.Version
	}
	return got
}

// SameKind checks that the kind specified in a body, if any, is want. DeleteOptions may have any
// group.
func SameKind(got, want schema.GroupVersionKind) error {
	got = named(got, want)
	switch {
	case got == want, got.Kind == want.Kind && want.Kind == "DeleteOptions":
		return nil
	case got.GroupVersion() != want.GroupVersion():
		return apierr.BadRequest("the API version in the data (%s) does not match the expected API version (%s)",
			got.GroupVersion(), want.GroupVersion())
	}
	return apierr.BadRequest("%s in version %q cannot be handled as a %s: no conversion from %s to %s",
		got.Kind, got.Version, want.Kind, got.Kind, want.Kind)
}

// cannotDecode returns the same error as Kubernetes for a body that cannot be decoded.
func cannotDecode(body []byte, got, want schema.GroupVersionKind, why error) error {
	if got.Kind != "" {
		return apierr.BadRequest("%s in version %q cannot be handled as a %s: %w", got.Kind, got.Version, want.Kind, why)
	}
	return apierr.BadRequest("the object provided is unrecognized (must be of type %s): %w (%s)", want.Kind, why, summary(body))
}

// summary returns the beginning of a body for an error message.
func summary(body []byte) string {
	const most = 30
	switch {
	case len(body) == 0:
		return "<empty>"
	case body[0] == '{' && len(body) > most:
		return string(body[:most]) + " ..."
	case body[0] == '{':
		return string(body)
	case len(body) > most:
		return fmt.Sprintf("%x ...", body[:most])
	}
	return fmt.Sprintf("%x", body)
}
