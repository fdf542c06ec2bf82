package labelselector

import (
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
)

// maxUnchecked is the longest list of values that Kubernetes' functions get unchecked. They repeat the key for each invalid value,
// and need quadratic time to join these errors: 16 KiB of text would allocate gigabytes.
const maxUnchecked = 16

// Limits for the requirements of a selector. A requirement of two bytes takes about a kilobyte when it is parsed.
const (
	maxRequirements       = 100    // in a query
	maxStoredRequirements = 10_000 // in an object, such as the status of a custom resource
)

// whiteSpace is what labels.Parse skips. Any other white space is part of a value, and makes it invalid.
const whiteSpace = " \t\r\n"

// ParseQuery is Parse for the selector of a request, which is parsed before the request is authorized.
func ParseQuery(text string) (labels.Selector, error) {
	if countRequirements(text) > maxRequirements {
		return nil, fmt.Errorf("a label selector may have %d requirements; join values as in `key in (a,b)`", maxRequirements)
	}
	return Parse(text)
}

// Parse is labels.Parse for text that a client has chosen.
func Parse(text string) (labels.Selector, error) {
	if countRequirements(text) > maxStoredRequirements {
		return nil, fmt.Errorf("a label selector may have %d requirements", maxStoredRequirements)
	}
	_, lists, _ := strings.Cut(text, "(")
	for part := range strings.SplitSeq(lists, "(") {
		list, _, _ := strings.Cut(part, ")")
		values := strings.Split(list, ",")
		for i, v := range values {
			values[i] = strings.Trim(v, whiteSpace)
		}
		if err := checkLongList(values); err != nil {
			return nil, fmt.Errorf("unable to parse requirement: %w", err)
		}
	}
	return labels.Parse(text)
}

// countRequirements counts the parts between the commas outside of parentheses.
func countRequirements(text string) int {
	count := 1
	inList := false
	for _, r := range text {
		switch {
		case r == '(' || r == ')':
			inList = r == '('
		case r == ',' && !inList:
			count++
		}
	}
	return count
}

// Convert is metav1.LabelSelectorAsSelector for a selector that may be invalid.
func Convert(s *metav1.LabelSelector) (labels.Selector, error) {
	if s == nil {
		return labels.Nothing(), nil
	}
	for _, r := range s.MatchExpressions {
		if err := checkLongList(r.Values); err != nil {
			return nil, err
		}
	}
	return metav1.LabelSelectorAsSelector(s)
}

// checkLongList returns an error for the first invalid value of a list that is longer than maxUnchecked.
func checkLongList(values []string) error {
	if len(values) <= maxUnchecked {
		return nil
	}
	for _, v := range values {
		if problems := validation.IsValidLabelValue(v); len(problems) > 0 {
			return fmt.Errorf("invalid label value %.100q: %s", v, strings.Join(problems, "; "))
		}
	}
	return nil
}
