#ifndef TIDINGS_CWEB_H
#define TIDINGS_CWEB_H

#include <stddef.h>
#include <stdint.h>

/// A file from Sources/Protocols/Admin/Web. As arrays in Swift, these files would take half a minute to compile.
typedef struct {
  const uint8_t *_Nonnull start;
  size_t count;
} tidings_web_file;

tidings_web_file tidings_web_index_html(void);
tidings_web_file tidings_web_dashboard_js(void);
tidings_web_file tidings_web_messages_js(void);
tidings_web_file tidings_web_dashboard_css(void);
tidings_web_file tidings_web_tidings_js(void);

#endif
