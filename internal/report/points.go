package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// PointRow returns the ID, the age, the reason, the places, the data and the images of a restore point.
func PointRow(p *wherryv1.RestorePoint) []string {
	var places, data, images []string
	for _, c := range p.GetCopies() {
		places = append(places, Place(c))
		data = append(data, DataName(c))
		images = append(images, c.GetImages()...)
	}
	return []string{
		p.GetId(),
		Age(p.GetCreateTime()),
		PointReason(p),
		cmp.Or(Distinct(places), "repository"),
		cmp.Or(Distinct(data), "<only objects>"),
		cmp.Or(Distinct(images), "-"),
	}
}

// Distinct returns the different texts of a list, sorted and separated by commas.
func Distinct(texts []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(texts))), ", ")
}

// DataName names the claim or the directory of a copy.
func DataName(c *wherryv1.DataCopy) string {
	name := quoteOdd(cmp.Or(c.GetClaim(), c.GetDirectory()))
	if c.GetInconsistent() {
		return name + " (not consistent)"
	}
	return name
}

// Place says where a copy is, and for how long.
func Place(c *wherryv1.DataCopy) string {
	if c.GetExpireTime() != nil {
		return fmt.Sprintf("%s for %s", c.GetNode(), duration.ShortHumanDuration(max(time.Until(c.GetExpireTime().AsTime()), 0)))
	}
	return cmp.Or(c.GetNode(), "repository")
}

// PointReason says why a point exists.
func PointReason(p *wherryv1.RestorePoint) string {
	reason := strings.TrimPrefix(p.GetReason().String(), "RESTORE_POINT_REASON_")
	reason = strings.ToLower(strings.ReplaceAll(reason, "_", " "))
	if p.GetReason() == wherryv1.RestorePointReason_RESTORE_POINT_REASON_REQUESTED {
		reason = "by hand"
	}
	if p.GetFormerNamespace() {
		reason += " (former namespace)"
	}
	return reason
}
