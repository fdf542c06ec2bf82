package ui

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// The size of a plot's viewBox.
const (
	plotWidth  = 240
	plotHeight = 60
)

// plot is one quantity over time.
type plot struct {
	Title string
	// Now, Peak and Capacity are formatted values, and Span is the width as a time.
	Now, Peak, Capacity, Span string
	// Line and Area are SVG paths.
	Line, Area string
}

// plots returns nil for an empty history. capacity may be nil.
func plots(h *wherryv1.UsageHistory, capacity corev1.ResourceList) []plot {
	if len(h.GetMemoryBytes()) == 0 {
		return nil
	}
	return []plot{
		draw("Processor", h.GetCores(), capacity.Cpu().AsApproximateFloat64(), formatCores),
		draw("Memory", h.GetMemoryBytes(), capacity.Memory().AsApproximateFloat64(), formatBytes),
		draw("Disk", h.GetDiskBytes(), capacity.StorageEphemeral().AsApproximateFloat64(), formatBytes),
		draw("Network", h.GetNetworkBytesPerSecond(), 0, formatRate),
	}
}

// draw plots one value a minute. A negative value is a gap. capacity is 0 if there is none.
func draw(title string, values []float32, capacity float64, format func(float64) string) plot {
	peak := 0.0
	for _, value := range values {
		peak = max(peak, float64(value))
	}
	p := plot{Title: title, Now: "–", Peak: format(peak), Span: formatSpan(len(values))}
	if n := len(values); n > 0 && values[n-1] >= 0 {
		p.Now = format(float64(values[n-1]))
	}
	top := max(1.2*peak, 0.01)
	if capacity > 0 {
		top = max(capacity, peak)
		p.Capacity = format(capacity)
		_, unit, _ := strings.Cut(p.Capacity, " ")
		p.Now = strings.TrimSuffix(p.Now, " "+unit) // as in "1 of 2 GiB"
	}
	for _, s := range segments(values, top) {
		line := s.path()
		p.Line += line
		p.Area += fmt.Sprintf("%sV%dH%.1fZ", line, plotHeight, s[0].x)
	}
	return p
}

// point is a position in the viewBox.
type point struct{ x, y float64 }

// segment is a part of a line without a gap.
type segment []point

// segments scales values so that top is the upper edge. Where several values share a point, the
// highest counts.
func segments(values []float32, top float64) []segment {
	minutes := len(values)
	perPoint := (minutes + plotWidth - 1) / plotWidth
	x := func(minute int) float64 { return plotWidth * float64(minute) / float64(minutes) }
	var all []segment
	afterGap := true
	for from := 0; from < minutes; from += perPoint {
		to := min(from+perPoint, minutes)
		value := float64(slices.Max(values[from:to]))
		if value < 0 {
			afterGap = true
			continue
		}
		y := 1 + (plotHeight-2)*(1-value/top) // the margin is for the width of the line
		if afterGap {
			all = append(all, segment{{x(from), y}})
			afterGap = false
		}
		last := len(all) - 1
		all[last] = append(all[last], point{x(to), y})
	}
	return all
}

// path returns the segment in SVG's notation.
func (s segment) path() string {
	var points []string
	for _, p := range s {
		points = append(points, fmt.Sprintf("%.1f,%.1f", p.x, p.y))
	}
	return "M" + strings.Join(points, " ")
}

func formatSpan(minutes int) string {
	if minutes >= 24*60 {
		return "24h" // rather than 1d
	}
	return duration.ShortHumanDuration(time.Duration(max(minutes, 1)) * time.Minute)
}

func formatCores(n float64) string {
	return fmt.Sprintf("%.3g cores", math.Round(1000*n)/1000)
}

func formatRate(bytesPerSecond float64) string {
	return formatBytes(bytesPerSecond) + "/s"
}

// formatBytes returns a size with at most three digits.
func formatBytes(n float64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	n = math.Round(n)
	for n >= 999.5 && len(units) > 1 {
		n /= 1024
		units = units[1:]
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}
