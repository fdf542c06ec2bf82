package problems

import (
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/report/remedy"
)

// checkReceivers reports the receivers of alerts that fail.
func checkReceivers(s *search) {
	for _, name := range slices.Sorted(maps.Keys(s.Receivers)) {
		failure := s.Receivers[name]
		s.add(&Finding{
			Key:    keyOf(secrets, metav1.NamespaceSystem, name),
			Reason: "AlertsFailing",
			Since:  failure.Since,
			Cause:  "this receiver of alerts fails: " + failure.Error,
			Advice: "Repair or remove the receiver, and try it",
			Remedy: remedy.Local("wherry alerts test"),
		})
	}
}
