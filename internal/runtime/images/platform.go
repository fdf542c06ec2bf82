package images

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// platform is the machine that an image is for.
type platform struct {
	OS           string `json:"os"`
	Architecture string `json:"architecture"`
	Variant      string `json:"variant,omitempty"`
}

func (p platform) String() string {
	return strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/")
}

// processor returns the architecture under Go's name, with the variant unless it is the usual one.
func (p platform) processor() string {
	arch := strings.ToLower(p.Architecture)
	variant := strings.TrimPrefix(strings.ToLower(p.Variant), "v")
	switch arch {
	case "x86_64", "x86-64":
		arch = "amd64"
	case "aarch64":
		arch = "arm64"
	case "i386":
		arch = "386"
	case "armhf":
		arch = "arm"
		variant = "7"
	case "armel":
		arch = "arm"
		variant = "6"
	}
	if variant == "" || slices.Contains([]string{"amd64 1", "arm64 8", "arm64 8.0", "arm 7"}, arch+" "+variant) {
		return arch
	}
	return arch + "/v" + variant
}

// unfit is the rank of an image that cannot run.
const unfit = 100

// rank tells how well an image for p suits a node; the lowest rank is the best. A variant for newer
// processors comes after the usual one, because the node's processor may lack its instructions. Images
// with 32 bits are the last resort.
func (p platform) rank(wantOS, wantArch string) int {
	have := p.processor()
	older := map[string][]string{"amd64": {"386"}, "arm64": {"arm/v8", "arm", "arm/v6", "arm/v5"}}[wantArch]
	switch {
	case !strings.EqualFold(p.OS, wantOS) && p.OS != "":
		return unfit
	case have == wantArch:
		return 0
	case have == "": // the image's config has to tell
		return 2
	case strings.HasPrefix(have, wantArch+"/"):
		return 1
	case slices.Contains(older, have):
		return 3 + slices.Index(older, have)
	}
	return unfit
}

// choose returns the manifest in an index that suits the wanted platform best.
func choose(all []descriptor, wantOS, wantArch string) (descriptor, error) {
	var best descriptor
	var bestOn platform
	var has []string
	bestRank := unfit
	for _, d := range all {
		var on platform
		if d.Platform != nil {
			on = *d.Platform
		}
		isArtifact := d.ArtifactType != "" && d.Platform == nil
		if on.OS == "unknown" || d.Annotations["vnd.docker.reference.type"] != "" || isArtifact {
			continue // an attestation, a signature or the like
		}
		has = append(has, on.String())
		rank := on.rank(wantOS, wantArch)
		winsTie := rank == bestRank && on.processor() < bestOn.processor()
		if rank < bestRank || winsTie {
			best = d
			bestOn = on
			bestRank = rank
		}
	}
	if bestRank == unfit {
		return descriptor{}, wrongPlatform(strings.Join(has, ", "), wantOS, wantArch)
	}
	return best, nil
}

var errWrongPlatform = errors.New("build it for this platform, or select other nodes by kubernetes.io/arch")

func wrongPlatform(has, wantOS, wantArch string) error {
	return fmt.Errorf("image is for %.300s, this node is %s/%s: %w", has, wantOS, wantArch, errWrongPlatform)
}
