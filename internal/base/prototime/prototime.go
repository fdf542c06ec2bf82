// Package prototime converts the times of the gRPC API, in which an absent Timestamp stands for the zero time.
package prototime

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// The range of a Timestamp, in seconds since 1970.
const (
	firstSecond = -62135596800
	lastSecond  = 253402300799
)

// Stamp returns t in whole seconds, like the times in Kubernetes' objects, or nil for the zero time. It moves a time outside the
// years 1 to 9999 into that range: a certificate or a node may name one, and an invalid Timestamp has no JSON form.
func Stamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: min(max(t.Unix(), firstSecond), lastSecond)}
}

// Time returns a Timestamp in UTC, or the zero time for nil. Timestamp.AsTime returns 1970 for nil.
func Time(stamp *timestamppb.Timestamp) time.Time {
	if stamp == nil {
		return time.Time{}
	}
	return stamp.AsTime()
}

// Text returns a Timestamp in RFC 3339, or "" for nil.
func Text(stamp *timestamppb.Timestamp) string {
	if stamp == nil {
		return ""
	}
	return stamp.AsTime().Format(time.RFC3339)
}
