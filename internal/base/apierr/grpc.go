package apierr

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	statusName = "k8s.io.apimachinery.pkg.apis.meta.v1.Status"
	domain     = "wherry.dev"
	// foreignReason is the reason of an additional ErrorInfo that carries the mark of [Foreign].
	foreignReason = "FOREIGN"

	// Details are sent in a trailer, and some clients accept only 8 KiB of headers. If the Status
	// is larger than this, details that repeat it are omitted, except for a list of fields or
	// violations that takes at most briefBelow without its descriptions.
	repeatBelow = 2 << 10
	briefBelow  = 1 << 10
)

// GRPCStatus returns e as a gRPC status with details. The gRPC server calls it for errors that no
// interceptor has converted.
func (e *Error) GRPCStatus() *status.Status { return encode(e) }

// ToGRPC returns err as a gRPC status error: with the code of its kind, its message, and as details
// the complete Status, an ErrorInfo, a BadRequest with the fields of a validation error or a
// PreconditionFailure, and a RetryInfo if the client should retry. It returns gRPC status errors
// and io.EOF unchanged.
func ToGRPC(err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	var withStatus interface{ GRPCStatus() *status.Status }
	var ours *Error
	if errors.As(err, &withStatus) && !errors.As(err, &ours) {
		return err
	}
	return encode(err).Err()
}

// FromGRPC converts the error of a gRPC call. If the server sent an error of this package, it
// returns that error, otherwise an error of the kind that corresponds to the gRPC code. It returns
// other errors and io.EOF unchanged.
func FromGRPC(err error) error {
	var mine *Error
	if err == nil || err == io.EOF || errors.As(err, &mine) {
		return err
	}
	st, ok := status.FromError(err)
	if !ok || st.Code() == codes.OK {
		return err
	}
	for _, d := range st.Proto().GetDetails() {
		if typeName(d) != statusName {
			continue
		}
		var s metav1.Status
		if s.Unmarshal(d.GetValue()) == nil && s.Status == metav1.StatusFailure {
			if slices.ContainsFunc(st.Details(), marksForeign) {
				return Foreign(&Error{status: s, cause: err})
			}
			return &Error{status: s, cause: err}
		}
	}
	return bareError(st, err)
}

func marksForeign(detail any) bool {
	info, ok := detail.(*errdetails.ErrorInfo)
	return ok && info.GetDomain() == domain && info.GetReason() == foreignReason
}

// encode returns err as a gRPC status with details.
func encode(err error) *status.Status {
	s := StatusOf(err)
	code := statusKind(s).Code()
	if _, failed := violationsOf(s); failed {
		code = codes.FailedPrecondition
	}
	var mine *Error
	if errors.Is(err, context.Canceled) && !errors.As(err, &mine) {
		code = codes.Canceled
	}
	out := &spb.Status{Code: int32(code), Message: validUTF8(s.Message)}
	raw, merr := s.Marshal()
	if merr == nil {
		out.Details = append(out.Details, &anypb.Any{TypeUrl: "type.googleapis.com/" + statusName, Value: raw})
	}
	all := details(s, len(raw))
	if IsForeign(err) {
		all = append(all, &errdetails.ErrorInfo{Reason: foreignReason, Domain: domain})
	}
	for _, d := range all {
		if a, aerr := anypb.New(d); aerr == nil {
			out.Details = append(out.Details, a)
		}
	}
	return status.FromProto(out)
}

// details returns the content of the Status as the standard gRPC error details.
func details(s metav1.Status, size int) []proto.Message {
	info := &errdetails.ErrorInfo{Reason: upperSnake(string(s.Reason)), Domain: domain}
	if violations, _ := violationsOf(s); len(violations) > 0 {
		info.Reason = violations[0].Type
	}
	out := []proto.Message{info}
	d := s.Details
	if d == nil {
		return out
	}
	if size > repeatBelow {
		if brief := causeDetail(s, func(string) string { return "" }); brief != nil && proto.Size(brief) <= briefBelow {
			out = append(out, brief)
		}
		return out
	}
	info.Metadata = map[string]string{"group": d.Group, "kind": d.Kind, "name": d.Name, "uid": string(d.UID)}
	maps.DeleteFunc(info.Metadata, func(_, v string) bool { return v == "" })
	if causes := causeDetail(s, validUTF8); causes != nil {
		out = append(out, causes)
	}
	if d.RetryAfterSeconds > 0 {
		out = append(out, &errdetails.RetryInfo{RetryDelay: &durationpb.Duration{Seconds: int64(d.RetryAfterSeconds)}})
	}
	return out
}

// causeDetail returns the causes of a Status as a PreconditionFailure or a BadRequest, or nil if no cause names a field.
// describe converts each description.
func causeDetail(s metav1.Status, describe func(string) string) proto.Message {
	if violations, failed := violationsOf(s); failed {
		failure := &errdetails.PreconditionFailure{}
		for _, v := range violations {
			failure.Violations = append(failure.Violations, &errdetails.PreconditionFailure_Violation{
				Type: v.Type, Subject: validUTF8(v.Subject), Description: describe(v.Description),
			})
		}
		return failure
	}
	bad := &errdetails.BadRequest{}
	for _, c := range s.Details.Causes {
		if c.Field != "" {
			bad.FieldViolations = append(bad.FieldViolations, &errdetails.BadRequest_FieldViolation{
				Field: validUTF8(c.Field), Description: describe(cmp.Or(c.Message, s.Message)), Reason: upperSnake(string(c.Type)),
			})
		}
	}
	if len(bad.GetFieldViolations()) == 0 {
		return nil
	}
	return bad
}

func validUTF8(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// bareError converts the error of a server, proxy or transport that does not send a Status.
func bareError(st *status.Status, err error) error {
	k := grpcKind(st.Code())
	e := &Error{cause: err, status: metav1.Status{
		Status: metav1.StatusFailure, Code: int32(k.HTTP()), Reason: metav1.StatusReason(k), Message: st.Message(),
	}}
	switch st.Code() {
	case codes.Canceled:
		e.cause = errors.Join(err, context.Canceled)
	case codes.DeadlineExceeded:
		e.cause = errors.Join(err, context.DeadlineExceeded)
	}
	for _, d := range st.Details() {
		if r, ok := d.(*errdetails.RetryInfo); ok {
			e.status.Details = &metav1.StatusDetails{RetryAfterSeconds: int32(seconds(r.GetRetryDelay().AsDuration()))}
		}
	}
	return e
}

func typeName(a *anypb.Any) string {
	url := a.GetTypeUrl()
	return url[strings.LastIndexByte(url, '/')+1:]
}

// upperSnake converts NotFound to NOT_FOUND, the format that ErrorInfo requires.
func upperSnake(reason string) string {
	if reason == "" {
		return "UNKNOWN"
	}
	var b strings.Builder
	var before rune
	for _, r := range reason {
		if unicode.IsUpper(r) && unicode.IsLower(before) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToUpper(r))
		before = r
	}
	return b.String()
}
