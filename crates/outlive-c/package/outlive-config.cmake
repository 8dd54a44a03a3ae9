# find_package(outlive) gives the targets outlive::outlive and outlive::static. A Fortran program
# adds ${outlive_FORTRAN_SOURCE} to its sources, because compiled modules differ between compilers.
get_filename_component(outlive_PREFIX "${CMAKE_CURRENT_LIST_DIR}" REALPATH)
get_filename_component(outlive_PREFIX "${outlive_PREFIX}/../../.." ABSOLUTE)
set(outlive_FORTRAN_SOURCE "${outlive_PREFIX}/include/outlive.f90")

if(NOT TARGET outlive::outlive)
  add_library(outlive::outlive SHARED IMPORTED)
  set_target_properties(outlive::outlive PROPERTIES
    IMPORTED_LOCATION "${outlive_PREFIX}/lib/liboutlive.so.0"
    INTERFACE_INCLUDE_DIRECTORIES "${outlive_PREFIX}/include")
  add_library(outlive::static STATIC IMPORTED)
  set_target_properties(outlive::static PROPERTIES
    IMPORTED_LOCATION "${outlive_PREFIX}/lib/liboutlive.a"
    INTERFACE_INCLUDE_DIRECTORIES "${outlive_PREFIX}/include"
    INTERFACE_LINK_LIBRARIES "pthread;m;dl")
endif()
