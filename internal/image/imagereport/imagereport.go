// Package imagereport words the results of image checks for the command line, the web page and the weekly message.
package imagereport

import (
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

// Newer lists the successors of a container's image, such as "new digest, patch 1.24.5, major 2.0.1", or returns "".
func Newer(u *wherryv1.ImageUpdate) string {
	var parts []string
	if u.GetDigest() != "" {
		parts = append(parts, "new digest")
	}
	add := func(step, tag string) {
		if tag != "" {
			parts = append(parts, step+" "+tag)
		}
	}
	add("patch", u.GetPatch())
	add("minor", u.GetMinor())
	add("major", u.GetMajor())
	return strings.Join(parts, ", ")
}

// Handling says who updates a container, such as "by hand".
func Handling(u *wherryv1.ImageUpdate) string {
	switch {
	case u.GetAutoUpdate() != "" && u.GetDigest() != "" && u.GetHeld() == "":
		return "automatic (" + u.GetAutoUpdate() + ")"
	case u.GetManager() != "":
		return "through " + u.GetManager()
	case u.GetHeld() != "":
		return "held"
	default:
		return "by hand"
	}
}

// Image returns the name of a container's image with a short digest.
func Image(u *wherryv1.ImageUpdate) string {
	const shown = len("sha256:") + 12
	name, digest, pinned := strings.Cut(u.GetImage(), "@")
	if !pinned {
		return name
	}
	return name + "@" + digest[:min(len(digest), shown)]
}

// Summary counts the workloads, as in "3 workloads with newer images, 1 workload not fully checked". It returns "" for none.
func Summary(updates []*wherryv1.ImageUpdate) string {
	var parts []string
	add := func(text string, applies func(*wherryv1.ImageUpdate) string) {
		names := map[string]bool{}
		for _, u := range updates {
			if applies(u) != "" {
				names[report.Name(u.GetWorkload())] = true
			}
		}
		if len(names) > 0 {
			parts = append(parts, report.Count(len(names), "workload")+" "+text)
		}
	}
	add("with newer images", Newer)
	add("with a held update", (*wherryv1.ImageUpdate).GetHeld)
	add("not fully checked", (*wherryv1.ImageUpdate).GetFailure)
	return strings.Join(parts, ", ")
}
