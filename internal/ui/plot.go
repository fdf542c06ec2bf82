package ui

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
)

// The size of a plot's viewBox.
const plotWidth, plotHeight = 240, 60

// plot is one quantity over time.
type plot struct {
	Title string
	// Now, Peak and Capacity are formatted values, and Span is the width as a time.
	Now, Peak, Capacity, Span string
	// Line and Area are SVG paths.
	Line, Area string
}

// plots returns nil for an empty history. capacity may be nil.
func plots(h *wherryv1.History, capacity corev1.ResourceList) []plot {
	if len(h.GetMemoryBytes()) == 0 {
		return nil
	}
	cores := func(n float64) string { return fmt.Sprintf("%.3g cores", math.Round(1000*n)/1000) }
	return []plot{
		draw("Processor", h.GetCores(), capacity.Cpu().AsApproximateFloat64(), cores),
		draw("Memory", h.GetMemoryBytes(), capacity.Memory().AsApproximateFloat64(), formatBytes),
		draw("Disk", h.GetDiskBytes(), capacity.StorageEphemeral().AsApproximateFloat64(), formatBytes),
		draw("Network", h.GetNetworkBytesPerSecond(), 0, func(n float64) string { return formatBytes(n) + "/s" }),
	}
}

// draw plots one value a minute. Where several values share a point, the highest counts; a negative value is a gap.
func draw(title string, values []float32, capacity float64, format func(float64) string) plot {
	minutes, peak := max(len(values), 1), float64(slices.Max(append(slices.Clip(values), 0)))
	p := plot{Title: title, Now: "–", Peak: format(peak),
		Span: duration.ShortHumanDuration(min(time.Duration(minutes)*time.Minute, 23*time.Hour))}
	if minutes >= 24*60 {
		p.Span = "24h"
	}
	if len(values) > 0 && values[minutes-1] >= 0 {
		p.Now = format(float64(values[minutes-1]))
	}
	top := max(1.2*peak, 0.01)
	if capacity > 0 {
		p.Capacity, top = format(capacity), max(capacity, peak)
		p.Now = strings.TrimSuffix(p.Now, " "+strings.Fields(p.Capacity)[1]) // "1 of 2 GiB"
	}
	var points []string
	step, start := (minutes+plotWidth-1)/plotWidth, 0.0
	x := func(minute int) float64 { return plotWidth * float64(min(minute, minutes)) / float64(minutes) }
	for i := 0; i < len(values)+step; i += step {
		if value := slices.Max(append(slices.Clone(values[min(i, len(values)):min(i+step, len(values))]), -1)); value >= 0 {
			y := (plotHeight-2)*(1-float64(value)/top) + 1
			if len(points) == 0 {
				start, points = x(i), []string{fmt.Sprintf("%.1f,%.1f", x(i), y)}
			}
			points = append(points, fmt.Sprintf("%.1f,%.1f", x(i+step), y))
		} else if len(points) > 0 {
			line := "M" + strings.Join(points, " ")
			p.Line, p.Area, points = p.Line+line, fmt.Sprintf("%s%sV%dH%.1fZ", p.Area, line, plotHeight, start), nil
		}
	}
	return p
}

func formatBytes(n float64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	for n = math.Round(n); n >= 999.5 && len(units) > 1; units = units[1:] {
		n /= 1024
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}
