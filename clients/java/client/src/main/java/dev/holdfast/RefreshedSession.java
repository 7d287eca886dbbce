package dev.holdfast;

/**
 * What {@link Sessions#refresh} has made.
 *
 * @param token replaces the old one, which is now invalid
 */
public record RefreshedSession(Secret token, CheckedSession session) {}
