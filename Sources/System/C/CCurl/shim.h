#pragma once
#include <curl/curl.h>

// Swift cannot call functions with a variable number of arguments, so each type of argument has its own function here.

static inline CURLcode tidings_curl_set_number(CURL *handle, CURLoption option, long value) { return curl_easy_setopt(handle, option, value); }

/// libcurl copies the text.
static inline CURLcode tidings_curl_set_text(CURL *handle, CURLoption option, const char *value) { return curl_easy_setopt(handle, option, value); }

static inline CURLcode tidings_curl_set_pointer(CURL *handle, CURLoption option, const void *value) {
  return curl_easy_setopt(handle, option, value);
}

/// Trusts only the certificates in this PEM text, which libcurl copies.
static inline CURLcode tidings_curl_trust(CURL *handle, const void *text, size_t count) {
  struct curl_blob blob = {(void *)text, count, CURL_BLOB_COPY};
  curl_easy_setopt(handle, CURLOPT_CAINFO, NULL);
  curl_easy_setopt(handle, CURLOPT_CAPATH, NULL);
  return curl_easy_setopt(handle, CURLOPT_CAINFO_BLOB, &blob);
}

/// Every callback gets `context`.
static inline CURLcode tidings_curl_set_callbacks(
    CURL *handle, void *context, curl_prereq_callback sending, curl_write_callback header, curl_write_callback body,
    curl_xferinfo_callback progress) {
  curl_easy_setopt(handle, CURLOPT_HEADERFUNCTION, header);
  curl_easy_setopt(handle, CURLOPT_HEADERDATA, context);
  curl_easy_setopt(handle, CURLOPT_WRITEFUNCTION, body);
  curl_easy_setopt(handle, CURLOPT_WRITEDATA, context);
  curl_easy_setopt(handle, CURLOPT_XFERINFOFUNCTION, progress);
  curl_easy_setopt(handle, CURLOPT_XFERINFODATA, context);
  curl_easy_setopt(handle, CURLOPT_NOPROGRESS, 0L);
  curl_easy_setopt(handle, CURLOPT_PREREQDATA, context);
  return curl_easy_setopt(handle, CURLOPT_PREREQFUNCTION, sending);
}

/// Returns 0 if there is no such number.
static inline long tidings_curl_number(CURL *handle, CURLINFO name) {
  long value = 0;
  return curl_easy_getinfo(handle, name, &value) == CURLE_OK ? value : 0;
}

static inline CURLcode tidings_curl_start(void) { return curl_global_init(CURL_GLOBAL_DEFAULT); }
