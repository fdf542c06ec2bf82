package messages

import "strings"

const protectedSpace = "data that were deleted or replaced less than a day ago have the space"

// SpaceProtected returns why a volume gets no space although the trash could make room for it.
func SpaceProtected() string {
	return protectedSpace + ": `wherry volume list -A` shows them, `wherry restore` brings them back, " +
		"and `wherry volume purge` removes them"
}

// IsSpaceProtected reports whether a message contains SpaceProtected.
func IsSpaceProtected(message string) bool { return strings.Contains(message, protectedSpace) }
