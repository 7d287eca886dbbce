package dev.holdfast;

/**
 * What {@link Sessions#begin} has made.
 *
 * @param token give its text to the person, as in a cookie. The store cannot tell it again
 */
public record BegunSession(Secret token, CompletedLogin login) {}
